"""A model of the fenced log (``raylog/storage/fenced_log.py``): which writer may write, and what a replay finds.

- A writer may stop at any step, or resume as a zombie at any later time.
- A PUT that was sent may take effect whenever its number is free, even much later or a second time. Its response may be
  lost.
- A read may return slots that have since been trimmed.
- There is no clock. A proof of recency is the number of the newest checkpoint at the time of the proof. A higher
  checkpoint was written later, so once that checkpoint is older than the grace period, the proof is too.

Each step is a method, which returns None if the step is not possible. ``tests.models.traces`` also calls these methods.
"""

from collections.abc import Iterator
from typing import NamedTuple


class Slot(NamedTuple):
    number: int
    epoch: int
    writer: int
    item: int = 0
    """The slot's position among its writer's appends, or 0 for an open slot."""


Log = tuple[Slot, ...]
"""The slots from the start of the log, without orphans."""


class Writer(NamedTuple):
    log: Log
    """The slots that the writer has replayed or acknowledged."""
    next: int
    """The next number to replay. Once the log is open, the next one to put."""
    proof: int
    first: int = 0
    """While the writer opens the log, the first slot number that it replays."""
    puts: tuple[tuple[Slot, int], ...] = ()
    """The PUTs in flight, each with the proof of recency from when it was sent."""
    serial_until: int = 0

    @property
    def is_open(self) -> bool:
        return not self.first


class State(NamedTuple):
    writers: tuple[Writer, ...] = ()
    sent: frozenset[Slot] = frozenset()
    landed: frozenset[Slot] = frozenset()
    """Every slot that the bucket has ever stored."""
    bucket: frozenset[Slot] = frozenset()
    checkpoints: frozenset[Log] = frozenset({()})
    aged: int = 0
    """The highest checkpoint that is older than the grace period."""
    shown: Log = ()
    """The longest log that any writer has served."""
    is_forked: bool = False

    @property
    def newest(self) -> Log:
        return max(self.checkpoints, key=end_of)


class FencedLogModel:
    start = State()

    def __init__(self, appends: tuple[int, ...], *, checkpoints: int = 0, window: int = 2, without: str = "") -> None:
        """``appends`` is the number of appends that each writer may make. ``without`` names a guard to disable."""
        self._appends = appends
        self._checkpoints = checkpoints
        self._window = window
        self._without = without

    def broken_rule(self, state: State) -> str | None:
        if state.is_forked:
            return "Two writers have answered from different logs"
        slots = {slot.number: slot for slot in state.bucket}
        log: Log | None = state.newest
        number = end_of(state.newest) + 1
        while log is not None and number in slots:
            log, number = self._replayed(log, slots[number]), number + 1
        if log is None:
            return "The log cannot be replayed"
        return None if log[: len(state.shown)] == state.shown else "An acknowledged slot is lost"

    def steps(self, state: State) -> Iterator[tuple[str, State]]:
        return ((step, after) for step, after in self._steps(state) if after is not None)

    def _steps(self, state: State) -> Iterator[tuple[str, State | None]]:
        if len(state.writers) < len(self._appends):
            yield f"{len(state.writers)} begins", self.begin(state, state.newest)
        for slot in state.sent - state.bucket:
            yield f"{slot} lands", self.land(state, slot)
        for i, writer in enumerate(state.writers):
            numbers = {writer.next, *(slot.number for slot, _ in writer.puts)}
            for slot in state.landed:
                if slot.number in numbers:
                    yield f"{i} replays {slot}", self.replay(state, i, slot)
                    yield f"{i} meets {slot}", self.meet(state, i, slot)
            if not writer.is_open or _last_item(writer) < self._appends[i]:
                yield f"{i} puts", self.put(state, i)
            yield f"{i} acknowledges", self.acknowledge(state, i)
            if writer.is_open and len(state.checkpoints) <= self._checkpoints:
                yield f"{i} writes a checkpoint", self.checkpoint(state, i, end_of(writer.log))
        for below in map(end_of, state.checkpoints):
            numbers = {slot.number for slot in state.bucket if slot.number <= below}
            if numbers:
                yield f"the slots up to {below} are trimmed", self.trim(state, numbers)

    def begin(self, state: State, checkpoint: Log) -> State:
        first = end_of(checkpoint) + 1
        writer = Writer(checkpoint, next=first, proof=first - 1, first=first)
        return state._replace(writers=(*state.writers, writer))

    def replay(self, state: State, i: int, slot: Slot) -> State | None:
        """Replay a slot, up to the writer's own open slot. A writer that finds the log corrupt stops."""
        writer = state.writers[i]
        if writer.is_open or slot.number != writer.next or slot not in state.landed:
            return None
        if writer.puts and (writer.puts[0][0] not in state.landed or slot.number >= writer.puts[0][0].number):
            return None
        log = self._replayed(writer.log, slot)
        return None if log is None else _with(state, i, writer._replace(log=log, next=slot.number + 1))

    def put(self, state: State, i: int) -> State | None:
        """Send the writer's open slot, or its next append."""
        writer = state.writers[i]
        if not writer.is_open:
            return None if writer.puts else self._claim(state, i, Slot(writer.next, _epoch(writer.log) + 1, i))
        if writer.puts:
            is_serial = writer.puts[0][0].number <= writer.serial_until and self._without != "serial"
            if is_serial or len(writer.puts) >= self._window:
                return None
        slot = Slot(writer.next, _epoch(writer.log), i, _last_item(writer) + 1)
        return _send(state, i, writer._replace(next=slot.number + 1), slot)

    def land(self, state: State, slot: Slot) -> State | None:
        if slot not in state.sent or any(other.number == slot.number for other in state.bucket):
            return None
        return state._replace(landed=state.landed | {slot}, bucket=state.bucket | {slot})

    def meet(self, state: State, i: int, holder: Slot) -> State | None:
        """Retry a PUT whose number is taken at the next free number. A fenced writer cannot take this step."""
        writer = state.writers[i]
        own = next((slot for slot, _ in writer.puts if slot.number == holder.number), holder)
        if own == holder or holder not in state.landed:
            return None
        others = tuple(put for put in writer.puts if put[0] != own)
        if not writer.is_open:
            return self._claim(state, i, Slot(own.number + 1, max(own.epoch, holder.epoch + 1), i))
        if self._without != "fence" and (holder.epoch >= own.epoch or own.number > writer.serial_until):
            return None
        moved = own._replace(number=writer.next)
        after = _send(state, i, writer._replace(puts=others, next=writer.next + 1), moved)
        in_order = sorted(after.writers[i].puts, key=lambda put: put[0].item)
        return _with(after, i, after.writers[i]._replace(puts=tuple(in_order)))

    def acknowledge(self, state: State, i: int) -> State | None:
        """Acknowledge the writer's oldest PUT. After its open slot, the writer starts to serve the replayed log."""
        writer = state.writers[i]
        place = len(writer.puts) - 1 if self._without == "order" else 0
        if not writer.puts or writer.puts[place][0] not in state.landed:
            return None
        (slot, sent_proof), proof = writer.puts[place], writer.proof
        if not writer.is_open and writer.next != slot.number:
            return None
        if state.aged > proof and self._without != "recency":
            proof = end_of(state.newest)
            if proof >= (slot.number if writer.is_open or self._without == "replayed" else writer.first):
                return None
        log = (*writer.log, slot)
        writer = writer._replace(log=log, puts=writer.puts[:place] + writer.puts[place + 1 :], proof=proof)
        if writer.is_open:
            writer = writer._replace(proof=max(proof, sent_proof))
        else:
            serial_until = slot.number + (self._window if slot.epoch > 1 else 0)
            writer = writer._replace(first=0, next=slot.number + 1, serial_until=serial_until)
        both = min(len(log), len(state.shown))
        return _with(state, i, writer)._replace(
            shown=max(log, state.shown, key=len), is_forked=log[:both] != state.shown[:both]
        )

    def checkpoint(self, state: State, i: int, number: int) -> State | None:
        writer = state.writers[i]
        log = tuple(slot for slot in writer.log if slot.number <= number)
        if not writer.is_open or end_of(log) != number or log[-1].writer != i:
            return None
        return state._replace(checkpoints=state.checkpoints | {log})

    def trim(self, state: State, numbers: set[int]) -> State | None:
        """The garbage collector deletes the slots: the grace period of a checkpoint at or above them has passed."""
        above = [end for end in map(end_of, state.checkpoints) if end >= max(numbers)]
        if not above:
            return None
        return state._replace(
            bucket=frozenset(slot for slot in state.bucket if slot.number not in numbers),
            aged=max(state.aged, min(above)),
        )

    def _claim(self, state: State, i: int, slot: Slot) -> State | None:
        """Send a new writer's open slot, unless the slots that determined its epoch may have been trimmed."""
        writer = state.writers[i]
        if state.aged > writer.proof and self._without not in ("claim", "recency"):
            return None
        return _send(state, i, writer._replace(puts=()), slot)

    def _replayed(self, log: Log, slot: Slot) -> Log | None:
        """Return the log after replaying a slot, or None if the log is corrupt."""
        if slot.epoch < _epoch(log):
            return (*log, slot) if self._without == "orphans" else log
        is_right = (slot.epoch, slot.writer) == log[-1][1:3] if slot.item and log else slot.epoch > _epoch(log)
        return (*log, slot) if is_right and (log or not slot.item) else None


def end_of(log: Log) -> int:
    return log[-1].number if log else 0


def _epoch(log: Log) -> int:
    return max((slot.epoch for slot in log[-2:]), default=0)


def _last_item(writer: Writer) -> int:
    return max([writer.log[-1].item, *(slot.item for slot, _ in writer.puts)])


def _send(state: State, i: int, writer: Writer, slot: Slot) -> State:
    puts = (*writer.puts, (slot, end_of(state.newest) if slot.item else 0))
    return _with(state, i, writer._replace(puts=puts))._replace(sent=state.sent | {slot})


def _with(state: State, i: int, writer: Writer) -> State:
    return state._replace(writers=(*state.writers[:i], writer, *state.writers[i + 1 :]))
