"""The limits of a leader process, its object compaction and its index pages."""

from dataclasses import dataclass

from raylog.model.limits.units import KIB, MIB


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaderLimits:
    """Limits and checkpoint intervals of each leader process."""

    frame_bytes_max: int = 128 * MIB
    """Maximum size of an internal request to a leader process. A larger produced batch gets MESSAGE_TOO_LARGE, and
    any other request gets UNKNOWN_SERVER_ERROR."""
    unflushed_bytes_max: int = 192 * MIB
    """Maximum size of the records that a leader process holds in memory until they are flushed to the bucket. Above
    this, producers to an object WAL wait. With a file WAL, additional records are kept only in the WAL, until that is
    full, and are read back from it."""
    unflushed_rows_max: int = 400_000
    """Maximum number of index and producer state rows, about 512 bytes each, that a leader process has not flushed to
    the bucket yet. Above this, Produce requests wait, even with a file WAL."""
    read_back_bytes_max: int = 128 * MIB
    """Size of a leader process's cache of records read back from the WAL for consumers. The cache always holds at least
    one slot."""
    tail_cache_bytes: int = 256 * MIB
    """Size of each leader process's tail cache, which serves the newest batches to consumers. The oldest batches are
    evicted first."""
    recent_slots_bytes: int = 32 * MIB
    """Size of the newest slots that a leader process keeps for its zone's shared cache, if it receives batches through
    uploads. Gateways read older slots from the bucket."""
    answer_bytes_max: int = 16 * MIB
    """Maximum size of the responses that a leader process buffers on a connection whose peer has not read them yet.
    Above this, the leader pauses reading from the connection."""
    fetch_bytes_max: int = 64 * MIB
    """Maximum size of a leader process's Fetch response. The first batch is returned even if it is larger."""
    fetch_wait_ms_max: int = 60_000
    """Maximum time that a Fetch request waits for records, even if the client allows longer."""
    plan_ahead_bytes: int = 64 * MIB
    """How far a read plan extends beyond the bytes that a fetch requested, so that the gateway can reuse it for
    subsequent fetches."""
    plan_run_bytes_max: int = 1 * MIB
    """Maximum size of a run: the contiguous batches that one index row covers. A run that consists of a single batch
    can be larger."""
    fetch_waits_max: int = 100_000
    """Maximum number of Fetch requests that wait for records in a leader process. Additional requests return
    immediately with the records that are available."""
    subscribed_partitions_max: int = 500_000
    """Maximum number of partitions that a leader process watches for new records, summed over its gateways. A gateway
    that does not fit names all partitions in every request."""
    lookup_bytes_max: int = 64 * MIB
    """Maximum size of the batches that a leader process holds to look up offsets by timestamp. Further lookups wait."""
    wal_rest_s_min: float = 10.0
    """Minimum time for which a file WAL stays bypassed, with records written directly to the bucket. The bypass ends
    early if writing a slot takes half of this time."""
    slots_in_flight_max: int = 8
    """Maximum number of slots that a leader process writes to the bucket concurrently. Additional batches wait, subject
    to ``leader.unflushed_bytes_max``."""
    coordinator_bytes_max: int = 32 * MIB
    """Extra bytes that group coordinators may append while Produce requests are under backpressure. Above this,
    coordinators wait too."""
    early_bytes_max: int = 32 * MIB
    """Maximum total size of the produced batches that a leader process holds for partitions that are still moving to
    it, and separately of those that wait for a transaction coordinator. Additional batches get a retriable error."""
    early_s_max: float = 1.0
    """How long a leader process holds Produce requests for a partition that is still moving to it, measured from the
    first such request. The default is short because the responses queued behind them are delayed too."""
    sequence_grace_s: float = 30.0
    """For this long after taking over a partition, a leader process responds to a gap in a producer's sequence numbers
    with a retriable error, once for each batch, unless the producer has already written to this leader."""
    producers_max: int = 500_000
    """Maximum number of idempotent producers that a leader process tracks, summed over its partitions, at about 3 KB
    each. Beyond it, the longest-idle ones are evicted, unless they have an open transaction or unflushed records."""
    checkpoint_slots: int = 100
    """A leader process writes a checkpoint after this many slots."""
    checkpoint_rows: int = 150_000
    """A leader process writes a checkpoint once the slots since the last one contain this many rows, or 1/15 of the
    last checkpoint's rows if that is more. A new leader replays the default number in 3 s."""
    checkpoint_bytes: int = 4096 * MIB
    """A leader process writes a checkpoint after writing this many bytes of slots."""
    checkpoint_s_max: float = 3600.0
    """A leader process writes a checkpoint after this time if it has written any slot since the last one, so that
    expired data can be deleted even when the leader is idle."""
    group_lags_max: int = 100
    """Maximum number of consumer lag series, one per group and topic, in a leader process's metrics. Only the largest
    lags, counted in records, are exposed."""
    group_lag_s: float = 30.0
    """Interval at which a leader process measures consumer group lag."""
    register_backoff_s_max: float = 5.0
    """Maximum backoff between a leader process's attempts to reach the controller."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CompactionLimits:
    """Limits of object compaction and log cleaning. ``raylog.partition.compaction`` derives further bounds from
    them."""

    interval_s: float = 10.0
    """Interval at which a leader process checks whether any objects need compaction."""
    segment_bytes: int = 128 * MIB
    """Target size of the segment that an object compaction job writes. A job needs twice this much memory, plus a few
    source objects."""
    run_bytes_min: int = 512 * KIB
    """Object compaction skips runs (a partition's contiguous batches in one object) of at least this size, unless they
    would keep their object's dead bytes in the bucket."""
    sources_max: int = 4096
    """Maximum number of objects that one object compaction job reads. Once this many slots and uploads contain short
    runs, they are compacted regardless of their size."""
    fan_in: int = 8
    """Object compaction merges a partition's tiny runs once this many segments of the same level contain them."""
    levels_max: int = 4
    """Maximum number of times that object compaction rewrites the same data, up to 6."""
    quiet_bytes_per_s: int = 1 * MIB
    """A leader process that receives less than this rate may rewrite data several times during object compaction, up to
    this rate in total. A busier leader rewrites each byte once."""
    expiring_s: float = 3600.0
    """Object compaction skips records that retention or DeleteRecords will remove within this time."""
    jobs_max: int = 4
    """Maximum number of object compaction jobs that a leader process runs concurrently. The number follows the
    backlog: the jobs that are due, and the objects that they read."""
    reads_max: int = 32
    """Maximum number of source objects that an object compaction job reads concurrently. More than four are read only
    by a large job with many sources, and only up to half of ``compaction.segment_bytes``. ``store.requests_max`` also
    applies."""
    own_bytes_max: int = 8 * MIB
    """Compaction jobs up to this size run inside the leader process. Larger jobs run as Ray tasks, which may need a
    separate process."""
    merge_age_s_max: float = 7 * 86_400.0
    """Object compaction does not merge runs from segments older than this, so that a lifecycle rule can move old
    segments to a storage class with retrieval fees."""
    cleaning_bytes: int = 32 * MIB
    """Log cleaning runs on a partition of a compacted topic after this many new bytes, or after ``segment.bytes`` if
    that is smaller."""
    cleaning_keys_max: int = 1_000_000
    """Maximum number of keys that log cleaning keeps in memory, at about 150 bytes each. More keys spill to a file in
    ``TMPDIR``, at up to 32 bytes per record. If that could take half of the free space, cleaning makes several
    passes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class IndexLimits:
    """Limits of index pages, which hold the old part of each partition's index: see docs/internals/reads.md."""

    seal_rows: int = 16_384
    """A leader process seals index rows (moves them to pages) once object compaction has finished with this many."""
    partition_rows: int = 32
    """The fewest rows of one partition that are sealed together. Retention unseals this many at a time."""
    page_entries_max: int = 256
    """Maximum number of rows or references in a page, at 72 bytes each. A value of 1 counts as 2."""
    mergeable_rows_max: int = 32_768
    """Maximum number of rows that a leader process keeps open because they share a segment with runs that object
    compaction may still merge. Further rows are sealed, and such a segment may then keep dead bytes."""
    cache_bytes: int = 16 * MIB
    """Size of a leader process's cache of pages. The least recently used pages are evicted."""
