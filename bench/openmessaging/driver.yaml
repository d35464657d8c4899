# Runs the OpenMessaging Benchmark's Kafka driver against Raylog. See "OpenMessaging Benchmark" in bench/README.md.
name: Raylog
driverClass: io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver

# Raylog does not replicate partitions, but a Kafka cluster under the same load needs the priced three replicas.
replicationFactor: 3

# Some versions of the driver can delete all of the cluster's topics before a run.
reset: false

# The topic gets the default WAL class. To choose another, add a line such as raylog.wal=object.
topicConfig: |
  retention.ms=259200000

# Each worker replaces {zone.id} with its system property of that name. Not all versions do so in the other sections.
commonConfig: |
  bootstrap.servers=localhost:9092
  client.id=openmessaging,zone={zone.id}

# Each record is a batch of its own, so the workload determines the batch size.
producerConfig: |
  acks=all
  enable.idempotence=true
  compression.type=none
  batch.size=1
  linger.ms=0

# Without automatic commits, the driver commits after every poll that returns records.
consumerConfig: |
  auto.offset.reset=earliest
  enable.auto.commit=true
