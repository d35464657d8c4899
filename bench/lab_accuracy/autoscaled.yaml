title: The autoscaler follows a rising and falling load
about: >
  The same file runs on real Ray and in the simulation. Leader capacity is configured artificially low, so that the
  number of nodes does not depend on the machine's speed.
seconds: 200
cluster:
  autoscaled: 4
  leaders: 1
  spares: 0
  broker:
    leader.imbalance.check.interval.seconds: 5
    offsets.topic.num.partitions: 2
    raylog.scaling.nodes.max: 5
  limits:
    balance: {report_s: 2, half_life_s: 4, leader_bytes_max: 1500000, move_bytes_min: 16384, rest_s: 10}
    scaling: {look_s: 2, up_s: 6, down_s: 15}
topics:
  - {name: clicks, partitions: 20, wal: object}
load:
  - {topic: clicks, shape: diurnal, rate: 4, peak: 80, record_bytes: 4096, linger_ms: 0, members: 1}
