# Records of 1 KiB in 96 partitions, which one consumer group reads as they arrive.
name: 96 partitions, 1 KiB
topics: 1
partitionsPerTopic: 96

producersPerTopic: 8
subscriptionsPerTopic: 1
consumerPerSubscription: 8

# Records per second. With 0, the benchmark searches for a rate, but backs off as soon as 1,000 records are outstanding.
producerRate: 100000

# Generated values need no payload file, and cannot be compressed.
messageSize: 1024
useRandomizedPayloads: true
randomBytesRatio: 1
randomizedPayloadPoolSize: 1000

warmupDurationMinutes: 5
testDurationMinutes: 10
