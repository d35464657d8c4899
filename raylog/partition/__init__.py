"""The log of one partition, as a state machine. It takes events and the current time, and returns decisions, with no
I/O, clock or randomness.

- ``partition``: appends, durability, fetch bounds and replay. It combines the parts below.
- ``partition_view``: the read-only side of a partition.
- ``outcomes``: the plain values that a partition returns.
- ``config``: the topic settings that affect appends and fetches.
- ``offset_index``: the location of flushed batches in the bucket.
- ``tail``: the offsets of unflushed batches.
- ``producer_state``: idempotent producers.
- ``produce_order``: the order of a connection's batches, in the gateway and in the leader.
- ``transactions``: the last stable offset and aborted transactions.
- ``transaction_gate``: which transactional batches and markers are accepted.
- ``leader_epochs``: the start offset of each leader epoch.
- ``flushed_state``: the state as of the last durable slot, which checkpoints store.
- ``changes``: what has changed in a moving partition since its handover was written.
- ``list_offsets``: all variants of ListOffsets.
- ``record_checks``: validation of a batch against the topic's settings.

For partitions that are replicated from another cluster:

- ``copied``: validation of the fetched batches.
- ``missing_markers``: transactions whose markers the other cluster's log cleaner has removed.

For background maintenance:

- ``sealing``: which index rows move to pages in the bucket, and the layout of those pages.
- ``producer_limit``: the bound on a leader's producer state.
- ``retention``: how far the log start offset advances.
- ``backfills``: which expired batches it must keep, because Kafka would. ``kafka_segments`` finds them at their append.
- ``cleaning``: when log compaction is due, and which records it keeps.
- ``table_hold``: which records both must keep for an Iceberg table.
- ``compaction``: plans for object compaction. ``compaction_runs`` finds the runs to rewrite, ``lifetime`` predicts how
  long records are kept, and ``merge_allowance`` limits write amplification.
"""
