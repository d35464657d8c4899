"""Measure what quiet partitions cost, beside Apache Kafka: ``python -m bench.quiet_partitions``.

A real server grows from 100 to 100,000 partitions, in topics of ten. At each size, the benchmark repeats an operation
that concerns one partition, or that monitoring tools run for all. Raylog has one gateway, two leader processes, a file
WAL and a bucket with S3 Standard's latencies. CPU time covers all processes of the server, less what they use when
idle, and less Kafka's JIT compiler.

- ``operations`` has the measurements on real servers, and ``consumers`` their Java and librdkafka clients.
- ``routing`` and ``cleaning`` count bytes and requests of the real roles within one process.
"""
