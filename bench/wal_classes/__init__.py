"""Compare the WAL classes with each other and with Apache Kafka, on three nodes in three zones."""
