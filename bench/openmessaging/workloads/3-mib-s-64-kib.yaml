name: 3 MiB/s in batches of 64 KiB

topics: 1
partitionsPerTopic: 1000

# With 72 bytes of batch and record headers, each record is a batch of 64 KiB.
messageSize: 65464
producerRate: 48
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
