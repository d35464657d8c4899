title: A burst every twenty minutes
seconds: 1h
topics: [{name: jobs, partitions: 60}]
load: [{topic: jobs, shape: spike, rate: 100MiB/s, peak: 400MiB/s, from: 2min, for: 6min, period: 20min}]
