title: A smooth wave with skewed partitions, on spot nodes
seconds: 1h
cloud: {spot: {losses_per_hour: 20%}}
topics: [{name: clicks, partitions: 60}]
load: [{topic: clicks, shape: diurnal, rate: 100MiB/s, peak: 500MiB/s, skew: 0.7}]
