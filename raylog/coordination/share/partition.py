"""The records of one partition that a share group has begun and not finished (KIP-932).

Each offset is in one of these states:

- From ``end`` on, nothing has been delivered yet.
- Below ``end``, a record that is not finished lies in a *span*: a range of offsets with the same history. It is free, or locked
  by the acquisition that has delivered it, or dead, which means that it waits for its copy in a dead-letter queue.
- All other offsets are finished, or have no record for the group. They cost nothing, however many there are.

Compaction and transactions leave offsets without records. Whoever reads the partition says which those are (``Scan``), and
they are finished. Retention is the same thing: all offsets below the log's start have no record any more.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from itertools import groupby, takewhile
from typing import Final, NamedTuple

Offsets = tuple[int, int]
"""The first and the last offset of a range."""

FREE: Final = 0
REJECTED: Final = -1
EXHAUSTED: Final = -2
"""A dead record: it has been delivered as often as is allowed."""


class Span(NamedTuple):
    first: int
    last: int
    deliveries: int
    """How often the records have been delivered, with the present one."""
    state: int = FREE
    """The number of the lock, ``FREE``, or why the records are dead."""

    @property
    def is_dead(self) -> bool:
        return self.state < FREE


def record_count(spans: Iterable[Span]) -> int:
    return sum([span.last - span.first + 1 for span in spans])


class Scan(NamedTuple):
    """What somebody has read of the partition: all offsets from ``first`` to ``last``."""

    first: int
    last: int
    runs: tuple[Offsets, ...] = ()
    """The offsets that have records for the group, in ascending order. The others have none."""

    @property
    def is_possible(self) -> bool:
        """Whether the runs ascend, do not overlap, and lie within the offsets."""
        at = self.first - 1
        for first, last in self.runs:
            if not at < first <= last:
                return False
            at = last
        return 0 <= self.first <= self.last and at <= self.last

    def gaps(self) -> Iterator[Offsets]:
        at = self.first
        for first, last in self.runs:
            if first > at:
                yield at, first - 1
            at = last + 1
        if at <= self.last:
            yield at, self.last


class Verdict(IntEnum):
    """What a member says about a record, by Kafka's numbers."""

    GAP = 0
    """There was no record at this offset."""
    ACCEPT = 1
    RELEASE = 2
    REJECT = 3
    RENEW = 4


class Acknowledgement(NamedTuple):
    first: int
    last: int
    verdicts: tuple[int, ...]
    """One for all offsets, or one for each."""

    def pieces(self) -> Iterator[tuple[int, int, int]]:
        """Ranges of offsets with the same verdict."""
        if len(self.verdicts) == 1:
            yield self.first, self.last, self.verdicts[0]
            return
        first = self.first
        for verdict, same in groupby(self.verdicts):
            last = first + sum(1 for _ in same) - 1
            yield first, last, verdict
            first = last + 1


class Rules(NamedTuple):
    """The group's settings."""

    deliveries_max: int = 5
    locks_max: int = 2000
    """Once this many records are not finished, no new ones are delivered."""
    keeps_dead: bool = False
    """Whether dead records wait until they have been copied. Otherwise they are finished."""
    may_renew: bool = True
    """Whether members may have more time for a record."""


@dataclass(slots=True, eq=False)
class SharePartition:
    topic: str
    """The topic's name."""
    end: int
    spans: list[Span] = field(default_factory=list)
    holders: dict[int, str] = field(default_factory=dict)
    """The member that has each lock."""
    last_lock: int = 0
    is_burying: bool = False
    """Whether dead records are being copied. It has no record, nor has the next one."""
    burial_failures: int = 0
    """How often in a row that has failed."""

    @property
    def start(self) -> int:
        """The first offset that is not finished. Kafka's tools show it."""
        return self.spans[0].first if self.spans else self.end

    @property
    def unfinished(self) -> int:
        return record_count(self.spans)

    def locked(self) -> list[Span]:
        return [span for span in self.spans if span.state > FREE]

    def next_offset(self, rules: Rules) -> int | None:
        """From where on records may be acquired. None: there are enough on their way."""
        free = next((span.first for span in self.spans if span.state == FREE), None)
        if free is not None:
            return free
        return self.end if self.unfinished < rules.locks_max else None

    # Delivering

    def acquire(self, member_id: str, scan: Scan, rules: Rules, *, is_repeated: bool = False) -> list[Span]:
        """Lock what is free of the records that have been read. The spans are in ascending order. ``is_repeated``: the member
        has had no answer to the same request, so it may have a lock without its records."""
        again = self.locked_last(member_id, scan) if is_repeated else []
        lock = self._new_lock(member_id)
        for first, last in scan.gaps():
            self._change(first, last, lambda span: None if span.state == FREE else span)
        free = self._in_state(FREE, scan)
        # What the lost answer had comes again as it was. Nothing comes with it that might have to come alone.
        acquired = [part._replace(state=lock) for part in again] or [
            part._replace(deliveries=part.deliveries + 1, state=lock) for part in _delivered_together(free, rules)
        ]
        for part in acquired:
            self._change(part.first, part.last, lambda _, part=part: part)  # type: ignore[misc]
        if not again and not _are_few(free, rules) and scan.first <= self.end <= scan.last:
            acquired += self._begin(scan, lock, rules.locks_max - self.unfinished)
        self._forget_unused_locks()
        return _joined(acquired)

    def locked_last(self, member_id: str, scan: Scan) -> list[Span]:
        """What the member has got last of these records, and still has."""
        lock = max([lock for lock, holder in self.holders.items() if holder == member_id], default=FREE)
        return self._in_state(lock, scan) if lock != FREE else []

    def has_few(self, scan: Scan, rules: Rules) -> bool:
        """Whether any of these records are free that are delivered in small numbers."""
        return _are_few(self._in_state(FREE, scan), rules)

    def failing(self, rules: Rules) -> int:
        """The number of free records that are delivered in small numbers."""
        few_from = _few_from(rules)
        return record_count([span for span in self.spans if span.deliveries >= few_from and span.state == FREE])

    def _begin(self, scan: Scan, lock: int, room: int) -> Iterator[Span]:
        """Lock records that have never been delivered, as many as there is room for."""
        for first, last in scan.runs:
            first = max(first, self.end)
            if first > last:
                continue
            if room <= 0:
                return
            span = Span(first, min(last, first + room - 1), 1, lock)
            self.spans = _joined([*self.spans, span])
            self.end = span.last + 1
            room -= span.last - first + 1
            yield span
            if span.last < last:
                return
        self.end = scan.last + 1

    # The members' answers

    def acknowledge(self, member_id: str, acknowledgements: Sequence[Acknowledgement], rules: Rules) -> bool:
        """Returns False, and changes nothing, if the member does not have all of these records, or may not renew its locks."""
        pieces = [piece for one in acknowledgements for piece in one.pieces()]
        if not all(verdict == Verdict.GAP or self._has(member_id, first, last) for first, last, verdict in pieces):
            return False
        if not rules.may_renew and any(verdict == Verdict.RENEW for *_, verdict in pieces):
            return False
        renewed = self._new_lock(member_id)

        def judged(span: Span, verdict: int) -> Span | None:
            if self.holders.get(span.state) != member_id:
                return span
            match verdict:
                case Verdict.RELEASE:
                    return _released(span, rules)
                case Verdict.REJECT:
                    return _dead(span, REJECTED, rules)
                case Verdict.RENEW:
                    return span._replace(state=renewed)
                case _:
                    return None

        for first, last, verdict in pieces:
            self._change(first, last, lambda span, verdict=verdict: judged(span, verdict))  # type: ignore[misc]
        self._forget_unused_locks()
        return True

    def _has(self, member_id: str, first: int, last: int) -> bool:
        """Whether the member has locked all of these records. Those before the start are finished, and it does not matter by
        whom."""
        first = max(first, self.start)
        for at in range(bisect_left(self.spans, first, key=_last), len(self.spans)):
            span = self.spans[at]
            if first > last:
                break
            if span.first > first or self.holders.get(span.state) != member_id:
                return False
            first = span.last + 1
        return first > last

    def time_out(self, lock: int, rules: Rules) -> None:
        """The lock's time is over."""
        self._release({lock}, rules)

    def give_back(self, member_id: str, rules: Rules) -> None:
        """The member's session is over. What it has not acknowledged counts as delivered: that may be what has ended the
        member."""
        self._release({lock for lock, holder in self.holders.items() if holder == member_id}, rules)

    # Dead records

    def dead(self) -> tuple[Span, ...]:
        return tuple([span for span in self.spans if span.is_dead])

    def buried(self, spans: Iterable[Span]) -> None:
        """These dead records have been copied."""
        for first, last, _, _ in spans:
            self._change(first, last, lambda span: None if span.is_dead else span)

    def moved(self, offset: int) -> "SharePartition":
        """The group goes on from this offset. Dead records before it still wait for their copies."""
        return SharePartition(
            topic=self.topic,
            end=offset,
            spans=[part for part in self._parts(0, offset - 1) if part.is_dead],
            is_burying=self.is_burying,
            burial_failures=self.burial_failures,
        )

    # Spans

    def _in_state(self, state: int, scan: Scan) -> list[Span]:
        return [part for first, last in scan.runs for part in self._parts(first, last) if part.state == state]

    def _parts(self, first: int, last: int) -> Iterator[Span]:
        """What lies in this range."""
        for at in range(bisect_left(self.spans, first, key=_last), len(self.spans)):
            span = self.spans[at]
            if span.first > last:
                return
            yield span._replace(first=max(first, span.first), last=min(last, span.last))

    def _change(self, first: int, last: int, change: Callable[[Span], Span | None]) -> None:
        """Replace the spans in this range, and the parts of spans. None: they are finished."""
        start = bisect_left(self.spans, first, key=_last)
        end, changed = start, []
        while end < len(self.spans) and self.spans[end].first <= last:
            span = self.spans[end]
            end += 1
            if span.first < first:
                changed.append(span._replace(last=first - 1))
            part = change(span._replace(first=max(first, span.first), last=min(last, span.last)))
            if part is not None:
                changed.append(part)
            if span.last > last:
                changed.append(span._replace(first=last + 1))
        if end > start:
            left, right = self.spans[max(0, start - 1) : start], self.spans[end : end + 1]
            self.spans[start - len(left) : end + len(right)] = _joined([*left, *changed, *right])

    def _release(self, locks: set[int], rules: Rules) -> None:
        changed = [_released(span, rules) if span.state in locks else span for span in self.spans]
        self.spans = _joined([span for span in changed if span is not None])
        self._forget_unused_locks()

    def _new_lock(self, member_id: str) -> int:
        self.last_lock += 1
        self.holders[self.last_lock] = member_id
        return self.last_lock

    def _forget_unused_locks(self) -> None:
        used = {span.state for span in self.spans}
        self.holders = {lock: member_id for lock, member_id in self.holders.items() if lock in used}

    def validate(self) -> None:
        at = -1
        for span in self.spans:
            assert at < span.first <= span.last < self.end, f"{span} is out of order, or beyond {self.end}"
            assert span.deliveries >= 0, span
            assert span.state <= FREE or span.state in self.holders, f"nobody has locked {span}"
            at = span.last
        assert self.holders.keys() == {span.state for span in self.spans if span.state > FREE}, "a lock without records"


def _last(span: Span) -> int:
    return span.last


def _few_from(rules: Rules) -> int:
    """Records that have been delivered as often as this are delivered in small numbers (KAFKA-17541). One of them may be what
    their members fail on, and the others should not be given up with it."""
    return max(2, (rules.deliveries_max + 1) // 2)


def _are_few(free: Sequence[Span], rules: Rules) -> bool:
    return any(span.deliveries >= _few_from(rules) for span in free)


def _delivered_together(free: Sequence[Span], rules: Rules) -> Iterator[Span]:
    """Which of these free records one member gets at once: all, or half as many with each further delivery, and the last time
    each alone."""
    if not free:
        return
    deliveries, few_from = free[0].deliveries, _few_from(rules)
    if deliveries < few_from:
        yield from takewhile(lambda span: span.deliveries < few_from, free)
        return
    alike = [*takewhile(lambda span: span.deliveries == deliveries, free)]
    count = record_count(alike)
    left = 1 if deliveries >= rules.deliveries_max - 1 else max(1, count >> (deliveries - few_from + 1))
    for span in alike:
        yield span._replace(last=min(span.last, span.first + left - 1))
        left -= span.last - span.first + 1
        if left <= 0:
            return


def _released(span: Span, rules: Rules) -> Span | None:
    return span._replace(state=FREE) if span.deliveries < rules.deliveries_max else _dead(span, EXHAUSTED, rules)


def _dead(span: Span, why: int, rules: Rules) -> Span | None:
    return span._replace(state=why) if rules.keeps_dead else None


def _joined(spans: Iterable[Span]) -> list[Span]:
    """Neighbours with the same history become one span."""
    joined: list[Span] = []
    for span in spans:
        before = joined[-1] if joined else None
        if before is not None and before.last + 1 == span.first and before[2:] == span[2:]:
            joined[-1] = before._replace(last=span.last)
        else:
            joined.append(span)
    return joined
