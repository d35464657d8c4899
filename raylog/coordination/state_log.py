"""A coordinator's side of its log: what it replays, its appends, the effects that wait until these are durable, and the rewrites.

**Replay.** Between two rewrites the log has several values of most keys. Only the last one is replayed. Decoding the others would
be most of the work, and a group's members wait until it is done. Tombstones stay in their place, and so do the values just before
them. A tombstone may stand for records with other keys, too: that of an offset also drops what open transactions would commit.

**Appends.** The state changes at once, but nobody hears of it before it is durable (invariant 2). Answers and a transaction's
markers are held back until everything that they follow from is durable.

**Rewrites** keep the log short, without log cleaning. Now and then all live state is written again at the end, and everything
before that is deleted. A crash at any point is harmless, as no step changes the state that a reader of the log finds:

- The records of a rewrite repeat what the log says already. So a reader gets the same state whether it finds some or all of
  them, with or without the old ones.
- Changes during a rewrite are appended after its first record. So nothing before that is needed once the rewrite has covered
  everything.
- The log's start moves only when the last record is durable.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from raylog.coordination.effects import Append, Appended, Effect, KeyValue, TrimLog
from raylog.coordination.settings import LogSettings

_OVERHEAD_BYTES = 12
"""An estimate of the lengths, deltas and share of the batch's header, for each record."""


class LogSize(NamedTuple):
    log_bytes: int
    """Of the whole log, from its start to its end."""
    live_bytes: int
    """Of the last value of each key."""


def record_bytes(key: bytes, value: bytes | None) -> int:
    """About the size of a record in the log."""
    return len(key) + (0 if value is None else len(value)) + _OVERHEAD_BYTES


class Replay:
    """Takes the records of a log in order."""

    def __init__(self) -> None:
        self.records: dict[int, KeyValue] = {}
        """Those to replay, in order, by their offsets."""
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
    """A rewrite that is under way."""

    records: Iterator[KeyValue]
    """Those that are still to be written. Each is made when its turn comes."""
    old_bytes: int
    """The size of the log before it."""
    first_ref: int
    first_offset: int = 0
    """It is known once the first chunk is durable."""
    last_ref: int = 0
    written_bytes: int = 0


class StateLog:
    def __init__(self, settings: LogSettings, live: Callable[[], Iterator[KeyValue]]) -> None:
        """``live`` gives the records of all state, each as it is when its turn comes: anything may change between two."""
        self.settings = settings
        self._live = live
        self._log_bytes = 0
        """The size of the log, from its start to its end."""
        self._limit_bytes = settings.rewrite_bytes_min
        self._rewrite: _Rewrite | None = None
        self._durable_ref = 0
        self._held: dict[int, list[Effect]] = {}
        self.last_ref = 0
        """The ref of the newest append."""

    def set_size(self, size: LogSize) -> None:
        """The log has been replayed, or rewritten."""
        self._log_bytes = size.log_bytes
        self._limit_bytes = max(self.settings.rewrite_bytes_min, self.settings.rewrite_factor * size.live_bytes)

    def append(self, effects: list[Effect], records: Sequence[KeyValue], *, is_atomic: bool = False) -> int:
        """The ref of the last append that it takes. ``is_atomic``: it takes only one, so that all records become durable or
        none."""
        self._log_bytes += sum([record_bytes(key, value) for key, value in records])
        for batch in [tuple(records)] if is_atomic else _batches(records, self.settings.append_bytes_max):
            self.last_ref += 1
            effects.append(Append(self.last_ref, batch))
        return self.last_ref

    def hold(self, effect: Effect, ref: int) -> list[Effect]:
        """The effect, if the append ``ref`` is durable. Otherwise it follows once that is."""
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
        """Call it after the effects of each event that has appended anything. A step waits until the one before it is durable."""
        rewrite = self._rewrite
        # Without any state there is no record to begin with. The next append makes one.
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
        assert all(self._durable_ref < ref <= self.last_ref for ref in self._held), "something is held back for nothing"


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
