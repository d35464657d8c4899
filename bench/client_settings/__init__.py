"""Measure one producer's throughput by client library and settings: ``python -m bench.client_settings``.

Each producer runs alone, and writes 1,000-byte records to twelve partitions on one node, unless its case says one. The
object WAL's bucket simulates the latencies of S3 Standard. The rates count the records acknowledged during a few
seconds after a warm-up. A library is skipped if its toolchain is not installed.
"""
