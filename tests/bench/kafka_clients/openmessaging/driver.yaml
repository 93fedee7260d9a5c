# Floe under the OpenMessaging Benchmark's Kafka driver. Replace the host names with those of your nodes.
name: Floe
driverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver
replicationFactor: 3

commonConfig: |
  bootstrap.servers=db1:9092,db2:9092,db3:9092

# The benchmark never deletes its topic, so retention limits it to about 200 GiB on each node.
# Floe always waits for a majority. The minimum makes Kafka do the same, if you point this file at it.
topicConfig: |
  retention.bytes=2147483648
  min.insync.replicas=2

# Batches can be as large as in the procedure with `floe bench`.
producerConfig: |
  acks=all
  enable.idempotence=true
  batch.size=131072
  linger.ms=1

# Without automatic commits, the driver commits after every poll.
consumerConfig: |
  enable.auto.commit=true
  auto.offset.reset=earliest
