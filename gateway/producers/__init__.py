"""Delivers producers' batches to leader processes, and detects producers that are limited by their own settings.

- ``sender`` sends one connection's batches in order, and handles moves and failures.
- ``delivery`` holds the state of one request, and builds its response.
- ``topic_targets`` caches each topic's settings and leaders.
- ``produce_path`` decides whether batches for other zones go through the bucket.
- ``recompressor`` converts batches to their topic's ``compression.type``, and validates large ones.
- ``transaction_waits`` tells transaction coordinators how long their producers wait for responses.

A producer's throughput is its number of requests in flight, times the request size, divided by the response latency.
The client's settings determine the first two. A producer that is always at its in-flight limit with full batches has a
backlog: larger batches would speed it up, but a faster gateway would not.

- ``pipeline`` collects statistics on one connection's requests in flight.
- ``watch`` uses them to decide whether a producer is limited, and aggregates connections by client. It reports to the
  controller, which ``raylog doctor`` and the console query.
"""
