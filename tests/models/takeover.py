"""A model of the standby controller's takeover and hand-back, which drives the production ``Takeover``.

The head is alone in zone A, and the standby is in zone B. Zones B and C each have a witness, and every zone a role.

- In each second, the standby's machine, its controller and the head's controller take one step, in any order.
- A fault switches the head's power, a link or an access to the bucket off or on. It may also pause the standby, delete
  the marker, bring a deleted marker back, or start a head without state. The last situation lasts for ever.
- The metadata log is reduced to its newest writer. ``fenced_log`` shows that no earlier writer can then commit.
- ``scaled_down`` shortens the machine's times to a few seconds, and keeps their order.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager
from enum import Enum, auto
from math import inf
from typing import NamedTuple
from unittest.mock import patch

from raylog.controller.standby import takeover
from raylog.controller.standby.takeover import (
    Briefed,
    ControllerStopped,
    Effect,
    Event,
    HeadHasBucket,
    HeadLacksBucket,
    HeadProbed,
    MarkerRenewed,
    Phase,
    RolePolled,
    Takeover,
    Tick,
)

_TIMES_S = {
    "SILENCE_S": 1,
    "FRESH_S": 1,
    "SKEW_S": 1,
    "SETTLE_S": 1,
    "SETTLE_S_MAX": 2,
    "STALE_S": 3,
    "PATIENCE_S": 4,
    "CALM_S": 5,
}
_PAUSE_S = 5
_RECOVERY_S = 20
"""The time after the last fault in which the controllers must have settled."""
_HEAD, _STANDBY, _MACHINE = "the head's controller", "the standby's controller", "the standby's machine"
_POWER, _HEAD_BUCKET, _STANDBY_BUCKET = "the head's power", "the head's bucket", "the standby's bucket"
_LINKS = ("link AB", "link AC", "link BC")


def scaled_down() -> AbstractContextManager[object]:
    return patch.multiple(takeover, **_TIMES_S)


class Machine(NamedTuple):
    """The fields of a ``Takeover``, with times relative to the present."""

    phase: Phase
    witnesses: tuple[tuple[str, tuple[float, float | None]], ...]
    roles: tuple[tuple[str, tuple[float, bool]], ...]
    heard_s: tuple[tuple[str | None, float], ...]
    handled_s: float
    renewed_s: float
    some_since_s: float
    all_since_s: float
    recent_takeovers: int
    ended_s: float
    lacked_s: float
    lacking_since_s: float

    @classmethod
    def of(cls, machine: Takeover, now_s: float) -> Machine:
        """Times that are too old to matter become equal, which keeps the number of states finite."""
        assert len(vars(machine)) == len(cls._fields) + 1, "every field but the zones is kept"

        def age(at_s: float, *limits: str) -> float:
            return max(at_s, machine._handled_s - 1 - sum(_TIMES_S[limit] for limit in limits)) - now_s

        def witness(reported_s: float, since_s: float | None) -> tuple[float, float | None]:
            at_s = age(reported_s, "FRESH_S")
            return at_s, None if since_s is None else at_s - min(reported_s - since_s, _TIMES_S["SILENCE_S"])

        is_active = machine.phase is Phase.ACTIVE
        return cls(
            machine.phase,
            tuple((zone, witness(*one)) for zone, one in sorted(machine._witnesses.items())),
            tuple((role, (age(at_s, "FRESH_S"), does)) for role, (at_s, does) in sorted(machine._roles.items())),
            tuple((zone, age(at_s, "FRESH_S")) for zone, at_s in sorted(machine._heard_s.items(), key=str)),
            machine._handled_s - now_s,
            age(machine._renewed_s, "STALE_S") if is_active else 0,
            age(machine._some_since_s, "PATIENCE_S", "SETTLE_S_MAX"),
            age(machine._all_since_s, "SETTLE_S_MAX"),
            min(machine._recent_takeovers, 2),
            0 if is_active else age(machine._ended_s, "CALM_S"),
            age(machine._lacked_s, "FRESH_S"),
            inf if is_active else age(machine._lacking_since_s, "SKEW_S"),
        )

    def thawed(self) -> Takeover:
        machine = _briefed()
        machine.phase = self.phase
        machine._witnesses = {zone: takeover._Witness(*one) for zone, one in self.witnesses}
        machine._roles = {role: takeover._Role(*one) for role, one in self.roles}
        machine._heard_s = dict(self.heard_s)
        for name in self._fields[4:]:
            setattr(machine, f"_{name}", getattr(self, name))
        return machine


def _briefed() -> Takeover:
    machine = Takeover(0)
    machine.handle(Briefed(frozenset("ABC")), 0)
    return machine


class Stage(Enum):
    STOPPED = auto()
    STARTED = auto()
    """The head's controller waits for the marker to go, and the standby's must write it."""
    OPENING = auto()
    SERVING = auto()


class State(NamedTuple):
    machine: Machine
    faults_left: int
    broken: frozenset[str] = frozenset()
    head: Stage = Stage.SERVING
    standby: Stage = Stage.STOPPED
    writer: str | None = _HEAD
    """The controller that has opened the log last, or None if that one has stopped."""
    marker_age_s: int | None = None
    """For how long the head has seen the marker unchanged, or None if there is no marker."""
    is_new_head: bool = False
    is_log_new: bool = False
    """Whether the new head's deployment has committed to the log."""
    paused_s: int = 0
    due: frozenset[str] = frozenset()
    """The processes that have yet to take this second's step."""
    calm_s: int = 0
    violation: str | None = None


class TakeoverModel:
    """Create and explore it within ``scaled_down``."""

    def __init__(self, faults: int, *, without: str = "") -> None:
        """``without`` names a guard to disable."""
        self.start = State(Machine.of(_briefed(), 0), faults)
        self._without = without
        self._handled: dict[tuple[Machine, tuple[Event, ...], int], tuple[Machine, Effect | None]] = {}

    def broken_rule(self, state: State) -> str | None:
        if state.violation is not None or state.calm_s < _RECOVERY_S:
            return state.violation
        has_head = not state.broken & {_POWER, _HEAD_BUCKET}
        is_silent = not _hears_head(state, "B") and not _hears_head(state, "C")
        lacks_bucket = _HEAD_BUCKET in state.broken and _hears_head(state, "B")
        if state.is_new_head:
            expected = _HEAD if has_head else None
        elif (is_silent or lacks_bucket) and not state.broken & {"link BC", _STANDBY_BUCKET}:
            expected = _STANDBY
        else:
            expected = _HEAD if has_head else None
        return None if expected in (None, state.writer) else f"The cluster is not served by {expected}"

    def steps(self, state: State) -> Iterator[tuple[str, State]]:
        for process, step in ((_MACHINE, self._decide), (_STANDBY, self._run_standby), (_HEAD, self._run_head)):
            if process in state.due:
                yield f"{process} takes a step", step(state._replace(due=state.due - {process}))
        if not state.due:
            yield "a second passes", self._next_second(state)
        if state.faults_left and not state.due:
            yield "the faults stop", state._replace(faults_left=0)
            yield from _faults(state._replace(faults_left=state.faults_left - 1))

    def _next_second(self, state: State) -> State:
        is_paused, elapsed_s = state.paused_s > 1, _PAUSE_S if state.paused_s else 1
        return state._replace(
            machine=state.machine if is_paused else self._handle(state.machine, (), elapsed_s)[0],
            paused_s=max(0, state.paused_s - 1),
            due=frozenset((_HEAD,) if is_paused else (_HEAD, _STANDBY, _MACHINE)),
            calm_s=0 if state.faults_left else min(state.calm_s + 1, _RECOVERY_S),
        )

    def _decide(self, state: State) -> State:
        zones = [zone for zone in "BC" if zone == "B" or "link BC" not in state.broken]
        events: list[Event] = [HeadProbed(zone, _hears_head(state, zone)) for zone in zones]
        if _hears_head(state, "B") and state.head is not Stage.STOPPED:
            reaching = frozenset(() if _STANDBY_BUCKET in state.broken else zones)
            events.append(HeadLacksBucket(reaching) if _HEAD_BUCKET in state.broken else HeadHasBucket())
        if state.standby is Stage.SERVING:
            is_waiting = state.head is Stage.STARTED
            zones += ["A"] * _hears_head(state, "B")
            events += [  # the standby knows only the zones of nodes with reserves
                RolePolled(zone, None if zone == "A" else zone, is_waiting and _hears_head(state, zone))
                for zone in zones
            ]
        machine, effect = self._handle(state.machine, (*events, Tick()))
        state = state._replace(machine=machine)
        if effect in (Effect.TAKE_OVER, Effect.TAKE_OVER_FOR_BUCKET):
            return state._replace(standby=Stage.STARTED)
        return state if effect is None else _without_marker(_stopped(state, _STANDBY))

    def _run_standby(self, state: State) -> State:
        if state.standby is Stage.STOPPED or _STANDBY_BUCKET in state.broken:
            return state
        state = self._after(state, MarkerRenewed())._replace(marker_age_s=0)
        if state.standby is Stage.STARTED:
            return state._replace(standby=Stage.OPENING)
        if state.standby is Stage.SERVING:
            committed = self._commit(state, _STANDBY)
            return committed or self._after(_stopped(state, _STANDBY), ControllerStopped())
        if state.is_log_new and self._without != "ownership":
            return self._after(_without_marker(_stopped(state, _STANDBY)), ControllerStopped(is_displaced=True))
        return _opened(state._replace(standby=Stage.SERVING), _STANDBY)

    def _run_head(self, state: State) -> State:
        if _POWER in state.broken:
            return state
        if state.head is Stage.STOPPED:
            return state._replace(head=Stage.STARTED, marker_age_s=state.marker_age_s and 0)
        if _HEAD_BUCKET in state.broken:
            return state._replace(marker_age_s=state.marker_age_s and 0)
        if state.head is Stage.STARTED:
            return self._read_marker(state)
        if state.head is Stage.OPENING:
            return _opened(state._replace(head=Stage.SERVING), _HEAD)
        committed = self._commit(state, _HEAD)
        return _stopped(state, _HEAD) if committed is None else committed._replace(is_log_new=state.is_new_head)

    def _read_marker(self, state: State) -> State:
        is_foreign = state.is_new_head and self._without != "deployment"
        if state.marker_age_s is None or is_foreign or self._without == "marker":
            return state._replace(head=Stage.OPENING)
        if state.marker_age_s < _TIMES_S["STALE_S"]:
            return state._replace(marker_age_s=state.marker_age_s + 1)
        return state if self._without == "expiry" else state._replace(head=Stage.OPENING, marker_age_s=None)

    def _commit(self, state: State, controller: str) -> State | None:
        """Return None if the controller is fenced."""
        if state.writer == controller:
            return state
        return state._replace(violation="Two controllers have committed") if self._without == "fence" else None

    def _after(self, state: State, event: Event) -> State:
        return state._replace(machine=self._handle(state.machine, (event,))[0])

    def _handle(self, machine: Machine, events: tuple[Event, ...], then_s: int = 0) -> tuple[Machine, Effect | None]:
        """Return the machine ``then_s`` after these events, and the effect of the last one."""
        if (key := (machine, events, then_s)) not in self._handled:
            thawed = machine.thawed()
            effects = [None, *(thawed.handle(event, 0) for event in events)]
            self._handled[key] = Machine.of(thawed, then_s), effects[-1]
        return self._handled[key]


def _faults(state: State) -> Iterator[tuple[str, State]]:
    for part in (_POWER, _HEAD_BUCKET, _STANDBY_BUCKET, *_LINKS):
        after = state._replace(broken=state.broken ^ {part})
        yield f"{part} fails or returns", _stopped(after, _HEAD) if part == _POWER else after
    yield "zone A is cut off or returns", state._replace(broken=state.broken ^ {"link AB", "link AC"})
    yield "the marker goes or returns", state._replace(marker_age_s=0 if state.marker_age_s is None else None)
    yield "the head's controller crashes", _stopped(state, _HEAD)
    if not state.paused_s:
        yield "the standby pauses", state._replace(paused_s=_PAUSE_S)
    if _POWER in state.broken:
        yield "a head without state starts", state._replace(broken=state.broken - {_POWER}, is_new_head=True)


def _hears_head(state: State, zone: str) -> bool:
    return not state.is_new_head and not state.broken & {_POWER, f"link A{zone}"}


def _opened(state: State, controller: str) -> State:
    is_late = state.calm_s >= _RECOVERY_S
    return state._replace(writer=controller, violation="The controllers keep fencing each other" if is_late else None)


def _stopped(state: State, controller: str) -> State:
    state = state._replace(writer=None) if state.writer == controller else state
    return state._replace(head=Stage.STOPPED) if controller == _HEAD else state._replace(standby=Stage.STOPPED)


def _without_marker(state: State) -> State:
    return state if _STANDBY_BUCKET in state.broken else state._replace(marker_age_s=None)
