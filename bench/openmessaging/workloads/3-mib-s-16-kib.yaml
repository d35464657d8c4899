name: 3 MiB/s in batches of 16 KiB

topics: 1
partitionsPerTopic: 1000

# With 72 bytes of batch and record headers, each record is a batch of 16 KiB.
messageSize: 16312
producerRate: 192
producersPerTopic: 12
keyDistributor: NO_KEY
useRandomizedPayloads: true
randomBytesRatio: 1.0
randomizedPayloadPoolSize: 100

subscriptionsPerTopic: 2
consumerPerSubscription: 6
consumerBacklogSizeGB: 0

warmupDurationMinutes: 5
testDurationMinutes: 15
