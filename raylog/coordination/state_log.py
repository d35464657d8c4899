"""Manages a coordinator's log: replay, appends, effects that wait for durability, and log rewrites.

**Replay.** Between rewrites, the log accumulates several values for most keys. Only the last is replayed, because
decoding the others would be most of the work, and group members wait until the replay ends. Tombstones are replayed in
order, and so is the last value before each. This is because a tombstone can affect other keys: an offset's tombstone
also deletes the offsets staged by open transactions.

**Appends.** State changes immediately, but is not revealed until it is durable (invariant 2). Responses and transaction
markers are held back until all records that they depend on are durable.

**Rewrites** keep the log short without log compaction. From time to time, all live state is appended again and the
earlier records are deleted. A crash at any point is harmless, because no step changes the result of a replay:

- Rewritten records only repeat the current state. A replay gives the same result whether it finds the old records and
  part of the rewrite, or the whole rewrite with or without them.
- Changes made during a rewrite are appended after its first record. So nothing before that record is needed once the
  rewrite is complete.
- The log start offset moves only after the last rewritten record is durable.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from raylog.coordination.effects import Append, Appended, Effect, KeyValue, TrimLog
from raylog.coordination.settings import LogSettings

_OVERHEAD_BYTES = 12
"""The estimated overhead per record: its length and delta fields, and its share of the batch header."""


class LogSize(NamedTuple):
    log_bytes: int
    """The size of the whole log."""
    live_bytes: int
    """The size of the latest record of each live key."""


def record_bytes(key: bytes, value: bytes | None) -> int:
    """Estimate the size of a record in the log."""
    return len(key) + (0 if value is None else len(value)) + _OVERHEAD_BYTES


class Replay:
    """Filters a coordinator's log while it is being loaded. It drops values that a later value of the same key
    overwrites, so that they need not be decoded."""

    def __init__(self) -> None:
        self.records: dict[int, KeyValue] = {}
        """The records to replay, keyed and ordered by offset."""
        self._values: dict[bytes, int] = {}
        """The offset of the last value of each key, unless a tombstone has followed."""
        self._log_bytes = 0
        self._live_bytes = 0

    @property
    def size(self) -> LogSize:
        return LogSize(self._log_bytes, self._live_bytes)

    def add(self, offset: int, key: bytes, value: bytes | None) -> None:
        size = record_bytes(key, value)
        self._log_bytes += size
        before = self._values.pop(key, None)
        if before is not None:
            self._live_bytes -= record_bytes(*self.records[before])
        if value is not None:
            self._live_bytes += size
            self._values[key] = offset
            if before is not None:
                del self.records[before]
        self.records[offset] = KeyValue(key, value)


@dataclass(slots=True, kw_only=True)
class _Rewrite:
    """The progress of a log rewrite, in which a coordinator appends its full state again so that older records can be
    deleted."""

    records: Iterator[KeyValue]
    """The records that remain to be written. Each is encoded lazily."""
    old_bytes: int
    """The size of the log when the rewrite started."""
    first_ref: int
    first_offset: int = 0
    """The offset of the first rewritten record, known once the first chunk is durable."""
    last_ref: int = 0
    written_bytes: int = 0


class StateLog:
    def __init__(self, settings: LogSettings, live: Callable[[], Iterator[KeyValue]]) -> None:
        """Create the manager of a coordinator's log, which is a partition of an internal topic.

        ``live`` yields the coordinator's full current state as records, which replace the older records when the log
        grows too large. It must encode each record only on demand, because the state may change during the iteration.
        """
        self.settings = settings
        self._live = live
        self._log_bytes = 0
        """The size of the log, from its start to its end."""
        self._limit_bytes = settings.rewrite_bytes_min
        self._rewrite: _Rewrite | None = None
        self._durable_ref = 0
        self._held: dict[int, list[Effect]] = {}
        self.last_ref = 0
        """The sequence number of the newest append."""

    def set_size(self, size: LogSize) -> None:
        """Record the size of the coordinator's log after a load or a rewrite, and set the threshold for the next
        rewrite.

        A rewrite drops obsolete records. The threshold is a multiple of the current state's size, but at least
        ``rewrite_bytes_min``.
        """
        self._log_bytes = size.log_bytes
        self._limit_bytes = max(self.settings.rewrite_bytes_min, self.settings.rewrite_factor * size.live_bytes)

    def append(self, effects: list[Effect], records: Sequence[KeyValue], *, is_atomic: bool = False) -> int:
        """Ask the leader process to append records to the coordinator's log, by adding one ``Append`` per batch to the
        list ``effects``. Return the sequence number of the last append.

        The records are split into batches by size. With ``is_atomic`` they form one batch, so either all or none become
        durable.
        """
        size_bytes = sum([record_bytes(key, value) for key, value in records])
        self._log_bytes += size_bytes
        bytes_max = self.settings.append_bytes_max
        for batch in [tuple(records)] if is_atomic or size_bytes <= bytes_max else _batches(records, bytes_max):
            self.last_ref += 1
            effects.append(Append(self.last_ref, batch))
        return self.last_ref

    def hold(self, effect: Effect, ref: int) -> list[Effect]:
        """Defer an effect, such as a response, until the log append with sequence number ``ref`` is durable.

        If that append is already durable, return ``[effect]`` for the caller to carry out now. Otherwise return an
        empty list. The method ``appended`` then returns the effect later.
        """
        if ref <= self._durable_ref:
            return [effect]
        self._held.setdefault(ref, []).append(effect)
        return []

    def appended(self, event: Appended) -> list[Effect]:
        assert event.ref == self._durable_ref + 1, f"append {event.ref} is durable before {self._durable_ref + 1}"
        self._durable_ref = event.ref
        if self._rewrite is not None and event.ref == self._rewrite.first_ref:
            self._rewrite.first_offset = event.base_offset
        effects = self._held.pop(event.ref, [])
        self.rewrite_if_due(effects)
        return effects

    def rewrite_if_due(self, effects: list[Effect]) -> None:
        """Start or continue shortening a log that has grown too large: append all current state again, one durable
        chunk at a time, and then delete the older records.

        Call this after collecting the effects of any event that appended records.
        """
        rewrite = self._rewrite
        # A rewrite needs at least one live record to start from. If there is none, wait for the next append.
        if rewrite is None and self._log_bytes > self._limit_bytes and any(self._live()):
            rewrite = self._rewrite = _Rewrite(
                records=self._live(), old_bytes=self._log_bytes, first_ref=self.last_ref + 1
            )
        if rewrite is None or rewrite.last_ref > self._durable_ref:
            return
        chunk, end_bytes = [], rewrite.written_bytes + self.settings.rewrite_chunk_bytes
        while rewrite.written_bytes < end_bytes and (record := next(rewrite.records, None)):
            chunk.append(record)
            rewrite.written_bytes += record_bytes(*record)
        if chunk:
            rewrite.last_ref = self.append(effects, chunk)
        else:
            self._rewrite = None
            self.set_size(LogSize(self._log_bytes - rewrite.old_bytes, rewrite.written_bytes))
            effects.append(TrimLog(rewrite.first_offset))

    def validate(self) -> None:
        assert all(self._durable_ref < ref <= self.last_ref for ref in self._held), "a held effect has no append"


def _batches(records: Sequence[KeyValue], bytes_max: int) -> Iterator[tuple[KeyValue, ...]]:
    batch: list[KeyValue] = []
    size = 0
    for record in records:
        record_bytes = len(record.key) + len(record.value or b"")
        if batch and size + record_bytes > bytes_max:
            yield tuple(batch)
            batch, size = [], 0
        batch.append(record)
        size += record_bytes
    yield tuple(batch)
