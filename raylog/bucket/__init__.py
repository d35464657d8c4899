"""Works on a cluster's bucket directly, whether or not the cluster is running. Exports, data sets, tables, standby
clusters, branches, backups and the garbage collector build on this package.

These modules only read:

- ``source`` replays the logs into the state of each partition, and ``coordinator_logs`` into groups and transactions.
- ``log_range`` maps offset ranges to objects and divides them into splits. ``split_reader`` reads a split, and
  ``record_table`` decodes its records into Arrow columns.
- ``primary`` reads the primary's bucket for a standby cluster.
- ``parent_link`` checks that a branch can still use its parent.

These modules also write:

- ``present`` asks the leader processes, through the bucket, to flush for a consistent snapshot.
- ``snapshot`` reads the logs at a point in time, and writes the first checkpoints of a branch or backup.
- ``open_transactions`` ends the transactions that a snapshot leaves open.
- ``standby`` validates a standby cluster's bucket and requests its promotion.
- ``wal_owners`` checks and transfers the ownership of WALs, and removes a deleted branch's default WAL.
"""
