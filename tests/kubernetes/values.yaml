# The chart's values for the cluster that scripts/up starts.
cloud: other
store: s3://raylog/cluster?endpoint=http://10.98.0.1:9000&region=us-east-1
zones: {a: zone-a, b: zone-b}
image:
  repository: registry.example.com/raylog
envSecrets: [raylog-s3]
redis:
  address: 10.98.0.1:6379
head:
  resources:
    requests: {cpu: 100m, memory: 1Gi}
brokers:
  maxPerZone: 2
  resources:
    requests: {cpu: 300m, memory: 1Gi}
# client.py's light load needs all four brokers on either produce path, but overloads none. Its end is noticed soon.
config:
  limits:
    balance: {leader_bytes_max: 1750000}
    scaling: {up_s: 10, down_s: 30}
