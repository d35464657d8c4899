"""Makes a backup consistent before a cluster first starts on it.

A backup may lack the unflushed records of some leader processes. A partition may then lack the commit or abort marker
of a transaction that its coordinator has finished, which would stall ``read_committed`` consumers for ever.

A branch gets the same repair when it is created. A backup's repair waits for the first start, because only an
unmodified backup can be updated incrementally.
"""

from dataclasses import replace

from raylog.bucket.open_transactions import make_consistent
from raylog.bucket.snapshot import begin_logs
from raylog.bucket.source import Source
from raylog.model.limits import LogLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.storage.identity import read_copy_record, read_identity, write_copy_record
from raylog.storage.stores.object_store import ObjectStore


async def repair_backup(store: ObjectStore, *, clock: Clock, rng: Random, limits: LogLimits) -> None:
    """Repair a backup that may lack some leaders' unflushed records, before a cluster first starts on it.

    This ends open transactions that their coordinators no longer track, and lowers committed offsets that lie beyond
    the end of a partition. It does nothing if the bucket is not such a backup, and is safe to repeat after an
    interruption.

    Reading or writing the bucket may raise InvalidError, CorruptError or RetryError.
    """
    record = await read_copy_record(store)
    # A bucket with an id has been served, or has adopted the original's WALs, which hold what the copy lacks.
    if record is None or not record.unflushed or (await read_identity(store)).bucket_id:
        return
    source = Source(store, clock=clock, rng=rng, limits=limits)
    await source.refresh()
    await write_copy_record(store, replace(record, is_opened=True))
    await make_consistent(source, store, record.unflushed, clock, rng)
    await begin_logs(store, source)
    await write_copy_record(store, replace(record, is_opened=True, unflushed=frozenset()))
