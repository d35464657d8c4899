title: A flash sale, and then the loss of a zone
about: >
  Traffic rises fivefold within a minute, faster than nodes can boot, and falls again a quarter of an hour later. After
  the cluster has shrunk, one of its three zones fails for ten minutes.
seconds: 1h
cluster:
  zones: 3
  broker: {raylog.scaling.nodes.min: 3, raylog.scaling.nodes.max: 60}
cloud:
  boot: {min: 1min, max: 3min}
topics:
  - {name: orders, partitions: 240}
load:
  - {topic: orders, shape: spike, rate: 200MiB/s, peak: 1000MiB/s, from: 5min, for: 15min, ramp: 1min}
events:
  - {at: 40min, do: kill, zone: c, for: 10min}
