"""A model of the WAL in several buckets (``raylog/storage/wals/zone_wal.py``): which writer may write, and what a
takeover recovers.

- A writer puts numbered objects into its epoch's folder in each bucket. The first object is its claim. Each later one
  contains all of the writer's entries that are not yet durable. Up to ``window`` PUTs are in flight per bucket.
- A new writer seals the folders of earlier epochs in a majority of the buckets: it puts a seal wherever the old writer
  could still put an object.
- A writer may stop at any step, and its PUTs may arrive at any time. An unavailable bucket is one where none arrive.
- The slots of the leader log contain some of the entries. Only the newest epoch writes slots, but a zombie may still
  trim the WAL based on them.

The public methods define the rules of the steps. ``tests.models.traces`` checks that the implementation follows them.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

BUCKETS = range(3)


class Entry(NamedTuple):
    epoch: int
    lsn: int
    offset: int


class Object(NamedTuple):
    """A WAL object. It is a seal if its epoch differs from its folder's."""

    epoch: int
    entries: tuple[Entry, ...] = ()
    durable: int = 0
    cuts: tuple[tuple[int, int], ...] | None = None
    """In a claim, the last valid LSN of each earlier epoch."""


Place = tuple[int, int]
"""An epoch's folder, and a number in it."""
Bucket = frozenset[tuple[Place, Object]]


class Process(NamedTuple):
    epoch: int
    log: tuple[Entry, ...]
    """The entries that the process has in slots, has recovered from the WAL, or has appended."""
    known: tuple[Bucket | None, ...] = (None, None, None)
    """While the process opens the WAL, the known contents of each bucket."""
    listed: tuple[frozenset[Place] | None, ...] = (None, None, None)
    """While the process opens the WAL, the places of earlier writers' objects in its first listing of each bucket."""
    claim: Object | None = None
    lsn: int = 0
    durable: int = 0
    flushed: int = 0
    kept: tuple[int, ...] = (0, 0, 0)
    """The number of its newest object in each bucket when its last slot was cut."""
    numbers: tuple[int, ...] = (0, 0, 0)
    """The last number that it has used in each bucket."""
    sent: tuple[int, ...] = (-1, -1, -1)
    """The last LSN that it has sent to each bucket."""
    under_way: tuple[frozenset[tuple[int, Object | None]], ...] = (frozenset(),) * 3
    """The PUTs in flight to each bucket. None marks a PUT that hit a seal and never completes."""
    held: tuple[int, ...] = (-1, -1, -1)
    """The last LSN of this process that each bucket has stored, or -1 if the bucket lacks even the claim."""

    @property
    def serves(self) -> bool:
        return sum(lsn >= 0 for lsn in self.held) > 1


class State(NamedTuple):
    buckets: tuple[Bucket, ...]
    processes: tuple[Process, ...]
    slots: tuple[Entry, ...] = ()
    shown: tuple[Entry, ...] = ()
    """The entries that clients have seen."""
    broken: str = ""


class ZoneWalModel:
    def __init__(
        self,
        appends: tuple[int, ...],
        *,
        flushes: bool = False,
        loses_answers: bool = False,
        window: int = 2,
        without: str = "",
    ) -> None:
        """``appends`` is the number of entries that each epoch may append. ``without`` names a guard to disable."""
        self._appends = appends
        self._flushes = flushes
        self._loses_answers = loses_answers
        self._window = window
        self._without = without
        claim = Object(1, cuts=())
        first = Process(epoch=1, log=(), claim=claim, numbers=(1, 1, 1), sent=(0, 0, 0), held=(0, 0, 0))
        self.start = State((frozenset({((1, 1), claim)}),) * 3, (first,))

    def broken_rule(self, state: State) -> str | None:
        return state.broken or None

    def steps(self, state: State) -> Iterator[tuple[str, State]]:
        return ((step, _sorted(after)) for step, after in self._steps(state))

    def _steps(self, state: State) -> Iterator[tuple[str, State]]:
        newest = state.processes[-1]
        if newest.epoch < len(self._appends):
            opener = Process(epoch=newest.epoch + 1, log=state.slots)
            yield f"{opener.epoch} opens", state._replace(processes=(*state.processes, opener))
        for process in state.processes:
            if process.claim is None:
                yield from self._open(state, process)
                continue
            for bucket in BUCKETS:
                for number, put in process.under_way[bucket]:
                    if put is not None:
                        after = self._arrive(state, process, bucket, number, put)
                        yield f"{process.epoch}/{number} reaches bucket {bucket}", after
                        if self._loses_answers:
                            unheard = state._replace(buckets=after.buckets)
                            yield f"{process.epoch}/{number} reaches bucket {bucket}, and the answer is lost", unheard
                if process.flushed:
                    objects = state.buckets[bucket]
                    left = _put(state.buckets, bucket, objects - self.trimmed(process, bucket, objects))
                    yield f"{process.epoch} trims bucket {bucket}", state._replace(buckets=left)
            if process.serves and process.lsn < self._appends[process.epoch - 1]:
                entry = Entry(process.epoch, process.lsn + 1, len(process.log))
                appended = process._replace(log=(*process.log, entry), lsn=entry.lsn)
                yield f"{process.epoch} appends", _with(state, self._send(appended))
        if self._flushes and newest.serves and len(newest.log) > len(state.slots):
            kept = tuple(max(_own(objects, newest.epoch), default=0) for objects in state.buckets)
            flushed = newest._replace(durable=newest.lsn, flushed=newest.lsn, kept=kept)
            yield f"{newest.epoch} flushes", _show(_with(state, flushed)._replace(slots=newest.log), newest.log)

    def _open(self, state: State, process: Process) -> Iterator[tuple[str, State]]:
        """Seal earlier epochs in a majority of the buckets, and then decide which of their entries are valid. A third
        bucket would only add information.

        Sealing a bucket is a single step here, because a concurrent PUT is either found in place of a seal or blocked
        by the seal. Trimmed objects are not found, however, so the listing is a separate step once a slot has been
        written.
        """
        sealed = sum(known is not None for known in process.known)
        if sealed == (1 if self._without == "majority" else 2):
            yield f"{process.epoch} decides", _with(state, self._decide(process))
            return
        for bucket in BUCKETS:
            if process.known[bucket] is not None:
                continue
            objects, listed = state.buckets[bucket], process.listed[bucket]
            if listed is None:
                listed = written_places(objects)
                if any(other.flushed for other in state.processes):
                    looked = process._replace(listed=_put(process.listed, bucket, listed))
                    yield f"{process.epoch} lists bucket {bucket}", _with(state, looked)
                    continue
            known = frozenset(found for found in objects if found[1].epoch == found[0][0])
            sealer = process._replace(
                known=_put(process.known, bucket, known), listed=_put(process.listed, bucket, None)
            )
            seals = {(place, Object(process.epoch)) for place in self.to_seal(objects, listed, process.epoch)}
            buckets = _put(state.buckets, bucket, objects | seals)
            yield f"{process.epoch} seals bucket {bucket}", _with(state, sealer)._replace(buckets=buckets)

    def to_seal(self, objects: Bucket, listed: frozenset[Place], own: int) -> Iterator[Place]:
        """Yield the free places where earlier writers could still put an object, based on the listing and on the
        objects found at the places after it."""
        taken, written = dict(objects), written_places(objects)
        last = dict(sorted(listed))
        for epoch in range(max(last, default=1), own):
            number = top = last.get(epoch, 0)
            while number < top + (self._window if top and self._without != "window" else 1):
                number += 1
                if (epoch, number) in written:
                    top = number
                elif (epoch, number) not in taken:
                    yield epoch, number

    def recovered(self, taker: int, own: Iterable[tuple[Place, Object]]) -> tuple[Object, list[Entry]]:
        """Return the claim of a new writer that has found these objects, and the valid entries."""
        newest = max((epoch for (epoch, _), _ in own), default=0)
        claims = [found for (epoch, _), found in own if epoch == newest and found.cuts is not None]
        cuts = dict(claims[0].cuts or ()) if claims else {}
        carried = set(claims[0].entries) if claims else set()
        if self._without == "cuts":
            cuts = {epoch: 99 for (epoch, _), _ in own if epoch < newest}
        durable = max((found.durable for (epoch, _), found in own if epoch == newest), default=0)
        if newest:
            cuts[newest] = durable
        entries = {entry for _, found in own if found.cuts is None for entry in found.entries}
        lsn = durable
        while following := {entry for entry in entries if entry[:2] == (newest, lsn + 1)}:
            carried |= following
            lsn += 1
        counted = sorted(carried | {entry for entry in entries if entry.lsn <= cuts.get(entry.epoch, 0)})
        kept = () if self._without == "carried" else tuple(sorted(carried))
        return Object(taker, kept, cuts=tuple(sorted(cuts.items()))), counted

    def _decide(self, process: Process) -> Process:
        own = frozenset().union(*(known for known in process.known if known is not None))
        claim, counted = self.recovered(process.epoch, own)
        log = process.log
        for entry in counted:
            if entry.offset == len(log):
                log = (*log, entry)
        decided = Process(epoch=process.epoch, log=log, claim=claim)
        return self._send(decided._replace(held=(0, 0, 0) if self._without == "claim" else decided.held))

    def _send(self, process: Process) -> Process:
        """Send the pending entries to every bucket that can accept another PUT."""
        for bucket in BUCKETS:
            process = self.sent(process, bucket) or process
        return process

    def sent(self, process: Process, bucket: int) -> Process | None:
        """Return the process after it has sent its next PUT to the bucket, or None if it cannot send one now."""
        waiting = [number for number, _ in process.under_way[bucket]]
        number = process.numbers[bucket] + 1
        is_first = number == 1
        if process.sent[bucket] >= process.lsn or (waiting and min(waiting) <= number - self._window):
            return None
        if not is_first and process.held[bucket] < 0 and self._without != "first":
            return None
        assert process.claim is not None
        own = tuple(entry for entry in process.log if entry.epoch == process.epoch and entry.lsn > process.durable)
        put = process.claim if is_first else Object(process.epoch, own, process.durable)
        return process._replace(
            numbers=_put(process.numbers, bucket, number),
            sent=_put(process.sent, bucket, 0 if is_first else process.lsn),
            under_way=_put(process.under_way, bucket, process.under_way[bucket] | {(number, put)}),
        )

    def answered(self, process: Process, bucket: int, number: int, put: Object) -> Process:
        """Return the process after the bucket has confirmed the PUT."""
        held = _put(process.held, bucket, max(process.held[bucket], _last_lsn(put)))
        return process._replace(
            under_way=_put(process.under_way, bucket, process.under_way[bucket] - {(number, put)}),
            held=held,
            durable=max(process.durable, sorted(held)[1]),
        )

    def _arrive(self, state: State, process: Process, bucket: int, number: int, put: Object) -> State:
        objects = state.buckets[bucket]
        if dict(objects).get((process.epoch, number), put) != put:
            stuck = process.under_way[bucket] - {(number, put)} | {(number, None)}
            return _with(state, process._replace(under_way=_put(process.under_way, bucket, stuck)))
        served = process.serves
        process = self.answered(process, bucket, number, put)
        after = _with(state, self._send(process))._replace(
            buckets=_put(state.buckets, bucket, objects | {((process.epoch, number), put)})
        )
        if not process.serves:
            return after
        before = len(process.log) - process.lsn
        return _show(after, process.log[: before + process.durable], is_whole=not served)

    def trimmed(self, process: Process, bucket: int, objects: Bucket) -> Bucket:
        """Return the objects that may be deleted: their entries are in slots, and the retained object records that they
        were durable. Objects of earlier epochs are deleted together with the claim."""
        own = _own(objects, process.epoch)
        kept = max(own, default=0) if self._without == "kept" else process.kept[bucket]
        if kept not in own:
            return frozenset()
        end = min(process.flushed, own[kept].durable)
        return frozenset(
            ((epoch, number), found)
            for (epoch, number), found in objects
            if found.epoch == epoch and (epoch, number) < (process.epoch, kept) and kept > 1
            if epoch < process.epoch or _last_lsn(found) <= end
        )


def written_places(objects: Bucket) -> frozenset[Place]:
    """Return the places that hold an object other than a seal."""
    return frozenset(place for place, found in objects if found.epoch == place[0])


def _own(objects: Bucket, epoch: int) -> dict[int, Object]:
    return {number: found for (folder, number), found in objects if folder == found.epoch == epoch}


def _last_lsn(put: Object) -> int:
    return put.durable + len(put.entries) if put.cuts is None else 0


def _put(values, place, value):
    return (*values[:place], value, *values[place + 1 :])


def _sorted(state: State) -> State:
    """Normalise the order of the buckets, which are interchangeable."""
    columns = [
        hash(
            (
                state.buckets[i],
                *(
                    (p.known[i], p.listed[i], p.kept[i], p.numbers[i], p.under_way[i], p.held[i])
                    for p in state.processes
                ),
            )
        )
        for i in BUCKETS
    ]
    if columns[0] <= columns[1] <= columns[2]:
        return state
    order = sorted(BUCKETS, key=columns.__getitem__)

    def pick(values):
        return tuple([values[i] for i in order])

    processes = tuple(
        [
            p._replace(
                known=pick(p.known),
                listed=pick(p.listed),
                kept=pick(p.kept),
                numbers=pick(p.numbers),
                sent=pick(p.sent),
                under_way=pick(p.under_way),
                held=pick(p.held),
            )
            for p in state.processes
        ]
    )
    return state._replace(buckets=pick(state.buckets), processes=processes)


def _with(state: State, process: Process) -> State:
    return state._replace(processes=_put(state.processes, process.epoch - 1, process))


def _show(state: State, log: tuple[Entry, ...], *, is_whole: bool = False) -> State:
    """Expose a log to clients. ``is_whole`` means that the process is starting to serve, and exposes its whole log."""
    both = min(len(log), len(state.shown))
    if log[:both] != state.shown[:both]:
        return state._replace(broken="Clients have seen two different logs")
    if is_whole and len(log) < len(state.shown):
        return state._replace(broken="An acknowledged entry is lost")
    return state._replace(shown=max(log, state.shown, key=len))
