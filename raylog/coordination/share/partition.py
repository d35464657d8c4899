"""The in-flight records of a share group in one partition (KIP-932).

Each offset is in one of these states:

- Offsets from ``end`` on have never been delivered.
- Below ``end``, every unfinished record belongs to a *span*: a range of offsets with the same state and delivery count.
  A span is *free* (available for delivery), *locked* by the acquisition that delivered it, or *dead* (waiting to be
  copied to the dead-letter topic).
- All other offsets are finished or hold no record for the group. They take no space, however many there are.

With retry back-off, a released record first gets a lock that no member holds, and becomes free when that lock expires.
The lock's holder name states the delay, so the wait is stored, and survives a failover, like any other lock.

Log compaction and transactions leave offsets without records. The gateway that reads the partition reports these
offsets (``Scan``), and they become finished. Retention works the same way: offsets below the log start offset hold no
records.
"""

import re
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from itertools import groupby, takewhile
from typing import Final, NamedTuple

from raylog.coordination.share.throttle import Throttle, throttle_threshold

Offsets = tuple[int, int]
"""The first and the last offset of a range."""

FREE: Final = 0
REJECTED: Final = -1
EXHAUSTED: Final = -2
"""The state of a record that is dead because it has reached the delivery count limit."""
RECORDS_UNLIMITED: Final = 2**31 - 1
_BACKOFF_HOLDER: Final = re.compile(r"backoff:(\d+)")
"""Matches the holder name of a lock that only delays a released record's redelivery, and captures the delay in
milliseconds. A member's session name never matches, because it contains slashes."""


class Span(NamedTuple):
    first: int
    last: int
    deliveries: int
    """The delivery count of the records, including the current delivery."""
    state: int = FREE
    """A positive lock number, ``FREE``, or the reason why the records are dead (``REJECTED`` or ``EXHAUSTED``)."""

    @property
    def is_dead(self) -> bool:
        return self.state < FREE


def record_count(spans: Iterable[Span]) -> int:
    return sum([span.last - span.first + 1 for span in spans])


class Scan(NamedTuple):
    """A range of offsets that a gateway has read from the partition, from ``first`` to ``last`` inclusive."""

    first: int
    last: int
    runs: tuple[Offsets, ...] = ()
    """The subranges that hold records for the group, in ascending order. All other offsets hold none."""

    @property
    def is_well_formed(self) -> bool:
        """Whether the offsets that a gateway reports having read are consistent. The subranges that hold records
        (``runs``) must ascend, must not overlap, and must lie between the offsets ``first`` and ``last``."""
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
    """Kafka's acknowledge types, with their wire values."""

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
    """Either one acknowledge type for the whole range, or one for each offset."""

    def pieces(self) -> Iterator[tuple[int, int, int]]:
        """Split the acknowledged offsets into ranges with the same acknowledge type, such as accept or release. Yield
        (first offset, last offset, type) for each."""
        if len(self.verdicts) == 1:
            yield self.first, self.last, self.verdicts[0]
            return
        first = self.first
        for verdict, same in groupby(self.verdicts):
            last = first + sum(1 for _ in same) - 1
            yield first, last, verdict
            first = last + 1


class Rules(NamedTuple):
    """A share group's settings for record delivery: the limits on attempts and in-flight records, dead-lettering, lock
    renewal and retry back-off."""

    deliveries_max: int = 5
    locks_max: int = 2000
    """No new records are delivered while this many are in flight."""
    keeps_dead: bool = False
    """Whether dead records are kept until they are copied to the dead-letter topic. Otherwise they are discarded."""
    may_renew: bool = True
    """Whether members may renew their locks."""
    backoff_ms: int = 0
    backoff_ms_max: int = 0

    @property
    def threshold(self) -> int:
        """The number of failed deliveries after which a record is throttled."""
        return throttle_threshold(self.deliveries_max)

    def delay_ms(self, deliveries: int) -> int:
        """Return the back-off before a record that a member has released can be delivered again. It is ``backoff_ms``
        after the first delivery, and doubles with each further one, up to ``backoff_ms_max``."""
        return min(self.backoff_ms << max(0, deliveries - 1), self.backoff_ms_max)


@dataclass(slots=True, eq=False)
class SharePartition:
    topic: str
    """The topic's name."""
    end: int
    spans: list[Span] = field(default_factory=list)
    holders: dict[int, str] = field(default_factory=dict)
    """The holder of each lock, by lock number."""
    last_lock: int = 0
    is_copying_dead: bool = False
    """Whether a copy to the dead-letter topic is in flight. Not persisted."""
    copy_failures: int = 0
    """The number of consecutive failed copies to the dead-letter topic. Not persisted."""
    throttle: Throttle = field(default_factory=Throttle)

    @property
    def start(self) -> int:
        """The lowest offset that the share group has not finished processing, which Kafka's tools show as the start
        offset."""
        return self.spans[0].first if self.spans else self.end

    @property
    def unfinished(self) -> int:
        return record_count(self.spans)

    def locked(self) -> list[Span]:
        """Return the offset ranges that members have acquired and not yet acknowledged. Records that are waiting out a
        retry back-off are not included."""
        return [span for span in self.spans if span.state > FREE and self.backoff_ms(span.state) is None]

    def backoff_ms(self, lock: int) -> int | None:
        """Return the retry delay of a back-off lock, or None if lock number ``lock`` belongs to a member instead.

        A back-off lock belongs to no member. It keeps a released record from being redelivered until the delay has
        passed.
        """
        found = _BACKOFF_HOLDER.fullmatch(self.holders[lock])
        return int(found[1]) if found else None

    def next_offset(self, rules: Rules) -> int | None:
        """Return the offset from which a member should read. That is the first record available for redelivery, unless
        there is none or new records have their turn. Otherwise it is the first offset never delivered, or None if the
        limit on in-flight records has been reached."""
        new = self.end if self.unfinished < rules.locks_max else None
        if self.throttle.is_turn_of_new and new is not None:
            return new
        return next((span.first for span in self.spans if span.state == FREE), new)

    # Delivery

    def acquire(
        self,
        member_id: str,
        scan: Scan,
        rules: Rules,
        *,
        is_repeated: bool = False,
        log_end: int = -1,
        records_max: int = RECORDS_UNLIMITED,
    ) -> list[Span]:
        """Lock available records for a member within ``scan``, the offsets that a gateway has read. Return the locked
        offset ranges in ascending order. At most ``records_max`` are locked, and fewer if the in-flight limit is
        reached, or if some have failed repeatedly. The delivery count of each locked record increases by one.

        ``is_repeated`` marks the retry of a request that got no response. If the member's latest acquisition has
        records in ``scan``, only those are returned again, with their delivery counts unchanged. ``log_end`` is the
        end of the records that the gateway could read.
        """
        again = [*_first_records(self.locked_last(member_id, scan), records_max)] if is_repeated else []
        lock = self._new_lock(member_id)
        for first, last in scan.gaps():
            self._change(first, last, lambda span: None if span.state == FREE else span)
        # Repeat a lost delivery exactly. Add no other records, because they might have to be delivered on their own.
        acquired = self._store([part._replace(state=lock) for part in again]) or self._deliver(
            scan, lock, rules, log_end, records_max
        )
        self._forget_unused_locks()
        return _joined(acquired)

    def _deliver(self, scan: Scan, lock: int, rules: Rules, log_end: int, records_max: int) -> list[Span]:
        if all(span.deliveries < rules.threshold for span in self.spans):
            self.throttle = Throttle()
        has_new = scan.first <= self.end <= scan.last
        free = [] if has_new and self.throttle.is_turn_of_new else self._in_state(FREE, scan)
        free = [*_first_records(free, records_max)]
        chosen = _delivered_together(free, rules, self.throttle)
        acquired = self._store([part._replace(deliveries=part.deliveries + 1, state=lock) for part in chosen])
        if _any_throttled(free, rules):
            self.throttle.is_turn_of_new = self.end < log_end
        elif has_new:
            self.throttle.is_turn_of_new = False
            room = min(rules.locks_max - self.unfinished, records_max - record_count(acquired))
            acquired += self._begin(scan, lock, room)
        return acquired

    def _store(self, parts: list[Span]) -> list[Span]:
        """Replace the state of these unfinished records, and return them."""
        for part in parts:
            self._change(part.first, part.last, lambda _, part=part: part)  # type: ignore[misc]
        return parts

    def locked_last(self, member_id: str, scan: Scan) -> list[Span]:
        """Return the offset ranges of the member's most recent acquisition, so that they can be sent again after a lost
        response. Only offsets that the gateway has just read (``scan``) are included."""
        lock = max([lock for lock, holder in self.holders.items() if holder == member_id], default=FREE)
        return self._in_state(lock, scan) if lock != FREE else []

    def has_throttled(self, scan: Scan, rules: Rules) -> bool:
        """Return whether any available record in ``scan``, the range that a gateway has read, is throttled."""
        return _any_throttled(self._in_state(FREE, scan), rules)

    def failing(self, rules: Rules) -> int:
        """Count the records that await redelivery and have failed often enough to be suspected poison records."""
        return record_count([span for span in self.spans if span.deliveries >= rules.threshold and span.state == FREE])

    def _begin(self, scan: Scan, lock: int, room: int) -> Iterator[Span]:
        """Lock records that have never been delivered, and yield their offset ranges.

        At most ``room`` records are taken from ``scan``, the offsets that a gateway has read. They get lock number
        ``lock``. The first undelivered offset (``self.end``) advances past them.
        """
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

    # Acknowledgements

    def acknowledge(self, member_id: str, acknowledgements: Sequence[Acknowledgement], rules: Rules) -> bool:
        """Apply a member's acknowledgements. Return False and change nothing if the member does not hold all of the
        records, or renews a lock when renewal is disabled."""
        pieces = [piece for one in acknowledgements for piece in one.pieces()]
        if not all(verdict == Verdict.GAP or self._has(member_id, first, last) for first, last, verdict in pieces):
            return False
        if not rules.may_renew and any(verdict == Verdict.RENEW for *_, verdict in pieces):
            return False
        if any(span.deliveries > rules.threshold for span in self._given(pieces, Verdict.ACCEPT)):
            waiting = [
                span for span in self.spans if span.state == FREE and span.deliveries >= rules.deliveries_max - 1
            ]
            self.throttle.accepted(record_count(waiting))
        self._note_failure(self._given(pieces, Verdict.RELEASE), rules)
        renewed = self._new_lock(member_id)
        locks_by_delay: dict[int, int] = {}

        def release(span: Span) -> Span | None:
            delay_ms = rules.delay_ms(span.deliveries)
            if not delay_ms or span.deliveries >= rules.deliveries_max:
                return _released(span, rules)
            if delay_ms not in locks_by_delay:
                locks_by_delay[delay_ms] = self._new_lock(f"backoff:{delay_ms}")
            return span._replace(state=locks_by_delay[delay_ms])

        def apply_verdict(span: Span, verdict: int) -> Span | None:
            if self.holders.get(span.state) != member_id:
                return span
            match verdict:
                case Verdict.RELEASE:
                    return release(span)
                case Verdict.REJECT:
                    return _dead(span, REJECTED, rules)
                case Verdict.RENEW:
                    return span._replace(state=renewed)
                case _:
                    return None

        for first, last, verdict in pieces:
            self._change(first, last, lambda span, verdict=verdict: apply_verdict(span, verdict))  # type: ignore[misc]
        self._forget_unused_locks()
        return True

    def _given(self, pieces: Iterable[tuple[int, int, int]], wanted: Verdict) -> list[Span]:
        return [part for first, last, verdict in pieces if verdict == wanted for part in self._parts(first, last)]

    def _note_failure(self, failed: Sequence[Span], rules: Rules) -> None:
        """Tell the throttle about locked records that are about to be released. If several fail their last attempt
        together, take that attempt back, because a poison record may have caused it."""
        throttled = [span for span in failed if span.deliveries > rules.threshold]
        if throttled:
            self.throttle.failed()
        spared = self.throttle.spared
        last = [span for span in throttled if span.deliveries == rules.deliveries_max and span.first not in spared]
        for span in last:
            if record_count(each for each in last if each.state == span.state) > 1:
                spared.update(range(span.first, span.last + 1))
                self._store([span._replace(deliveries=span.deliveries - 1)])
        spared -= {offset for offset in spared if offset < self.start}

    def finish_held(self, member_id: str, acknowledgements: Sequence[Acknowledgement], rules: Rules) -> None:
        """Apply the accepts and rejects for those records that the member still holds. Unlike a release, these are
        safe to repeat, because the member cannot have acquired a finished record again."""
        held = [
            Acknowledgement(part.first, part.last, (verdict,))
            for one in acknowledgements
            for first, last, verdict in one.pieces()
            if verdict in (Verdict.ACCEPT, Verdict.REJECT)
            for part in self._parts(first, last)
            if self.holders.get(part.state) == member_id
        ]
        if held:
            self.acknowledge(member_id, held, rules)

    def _has(self, member_id: str, first: int, last: int) -> bool:
        """Return whether the member holds locks on the whole range. Offsets below the start offset are already
        finished, so they are ignored."""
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
        """Make the records of an expired lock available for redelivery. Those that have reached the delivery limit are
        instead queued for the dead-letter topic, or discarded if the group has none."""
        self._release({lock}, rules)

    def release_session(self, member_id: str, rules: Rules) -> None:
        """Release all records that are locked by a share session that has ended. The attempt still counts towards their
        delivery limit, because one of these records may have crashed the member."""
        self._release({lock for lock, holder in self.holders.items() if holder == member_id}, rules)

    # Dead records

    def dead(self) -> tuple[Span, ...]:
        return tuple([span for span in self.spans if span.is_dead])

    def finish_dead(self, spans: Iterable[Span]) -> None:
        """Stop tracking records that were waiting to be copied to the dead-letter topic, normally because the copy has
        succeeded."""
        for first, last, _, _ in spans:
            self._change(first, last, lambda span: None if span.is_dead else span)

    def moved(self, offset: int) -> SharePartition:
        """Return the state after the group's start offset is reset to ``offset``. Earlier records that still have to be
        copied to the dead-letter topic are kept."""
        return SharePartition(
            topic=self.topic,
            end=offset,
            spans=[part for part in self._parts(0, offset - 1) if part.is_dead],
            is_copying_dead=self.is_copying_dead,
            copy_failures=self.copy_failures,
        )

    # Spans

    def _in_state(self, state: int, scan: Scan) -> list[Span]:
        return [part for first, last in scan.runs for part in self._parts(first, last) if part.state == state]

    def _parts(self, first: int, last: int) -> Iterator[Span]:
        """Yield the ranges of unfinished records, clipped to the offsets from ``first`` to ``last`` inclusive."""
        for at in range(bisect_left(self.spans, first, key=_last), len(self.spans)):
            span = self.spans[at]
            if span.first > last:
                return
            yield span._replace(first=max(first, span.first), last=min(last, span.last))

    def _change(self, first: int, last: int, change: Callable[[Span], Span | None]) -> None:
        """Replace each range of unfinished records between offsets ``first`` and ``last`` with the result of
        ``change``. A result of None marks the range as finished."""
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
        self._note_failure([span for span in self.spans if span.state in locks], rules)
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
            assert span.state <= FREE or span.state in self.holders, f"the lock of {span} has no holder"
            at = span.last
        assert self.holders.keys() == {span.state for span in self.spans if span.state > FREE}, "a lock without records"


def _last(span: Span) -> int:
    return span.last


def _any_throttled(free: Sequence[Span], rules: Rules) -> bool:
    return any(span.deliveries >= rules.threshold for span in free)


def _delivered_together(free: Sequence[Span], rules: Rules, throttle: Throttle) -> Iterator[Span]:
    """Yield the offset ranges to deliver in one response, chosen from the available records in ``free``. Throttled
    records are delivered only with others that have the same delivery count."""
    if not free:
        return
    deliveries = free[0].deliveries
    if deliveries < rules.threshold:
        yield from takewhile(lambda span: span.deliveries < rules.threshold, free)
        return
    alike = [*takewhile(lambda span: span.deliveries == deliveries, free)]
    offsets = range(alike[0].first, alike[-1].last + 1)
    yield from _first_records(
        alike, throttle.records_max(offsets, record_count(alike), deliveries, rules.deliveries_max)
    )


def _first_records(spans: Iterable[Span], count: int) -> Iterator[Span]:
    """Yield the offset ranges of the first ``count`` records in ``spans``."""
    for span in spans:
        if count <= 0:
            return
        yield span._replace(last=min(span.last, span.first + count - 1))
        count -= span.last - span.first + 1


def _released(span: Span, rules: Rules) -> Span | None:
    return span._replace(state=FREE) if span.deliveries < rules.deliveries_max else _dead(span, EXHAUSTED, rules)


def _dead(span: Span, why: int, rules: Rules) -> Span | None:
    return span._replace(state=why) if rules.keeps_dead else None


def _joined(spans: Iterable[Span]) -> list[Span]:
    """Merge adjacent offset ranges whose records have the same delivery count and state, such as the same lock. The
    ranges must be in ascending order."""
    joined: list[Span] = []
    for span in spans:
        before = joined[-1] if joined else None
        if before is not None and before.last + 1 == span.first and before[2:] == span[2:]:
            joined[-1] = before._replace(last=span.last)
        else:
            joined.append(span)
    return joined
