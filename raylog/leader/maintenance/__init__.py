"""A leader's background work. ``maintenance`` builds the components, and does housekeeping, such as publishing metrics,
once a second.

- ``retention`` removes expired records.
- ``compaction`` runs object compaction (merging short runs), with ``compaction_planner`` and ``segment_writer``.
- ``cleaning`` runs log compaction (keeping each key's last record), with ``log_cleaner`` and ``spilled_offsets``.
- ``compactor`` passes their large jobs to another process, and ``rewrites`` commits the results.
- ``sealer`` moves old index rows to pages in the bucket.
- ``eraser`` copies live records out of objects that hold deleted ones, with ``head_trim`` for a partly deleted row.
- ``stopped_work`` confines an unexpected error in any of these to one partition.
- ``group_lags`` measures consumer lag.
"""
