title: One sudden spike
seconds: 45min
topics: [{name: orders, partitions: 60}]
load: [{topic: orders, shape: spike, rate: 100MiB/s, peak: 500MiB/s, from: 2min, for: 10min, ramp: 1min}]
