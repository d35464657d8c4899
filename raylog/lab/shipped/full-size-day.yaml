title: A day on 100 nodes, with 2,500 partitions
about: >
  The traffic of 25 topics follows a daily cycle, and the cluster follows the traffic. In the afternoon, the cloud
  provider reclaims a tenth of the nodes.
seconds: 24h
cluster:
  zones: 3
  broker: {raylog.scaling.nodes.min: 3, raylog.scaling.nodes.max: 200}
topics:
  - {name: events, count: 25, partitions: 100}
load:
  - {topic: events, shape: diurnal, rate: 2.7GiB/s, peak: 5.4GiB/s, period: 24h, batch: 64KiB, groups: 2}
events:
  - {at: 15h, do: preempt, share: 10%, notice: 2min}
