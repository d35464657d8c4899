title: Three working days on spot nodes
about: >
  Every day, traffic rises sixfold within two minutes at 09:00, and falls at 17:00. Nodes are preempted at random. A
  policy that only reacts is overloaded every morning, so use this experiment to compare policies.
seconds: 3d
start: 2026-01-05T00:00Z
cluster:
  zones: 3
  broker: {raylog.scaling.nodes.min: 3, raylog.scaling.nodes.max: 40}
cloud:
  spot: {losses_per_hour: 3%, notice: 2min}
topics:
  - {name: activity, partitions: 120}
load:
  - {topic: activity, shape: spike, rate: 120MiB/s, peak: 720MiB/s, from: 9h, for: 8h, ramp: 2min, period: 24h}
