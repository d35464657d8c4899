"""A pure state machine that decides when the standby controller takes over, and when it hands back.

No record depends on these decisions, because a controller or leader that starts fences its predecessor. A wrong one
only pauses clients, so the rules are cautious in both directions:

- The standby takes over only if most zones have found the head silent for ``SILENCE_S``. Each zone has one *witness*,
  so a single broken link does nothing.
- It also takes over if the head has lacked the bucket for ``SKEW_S`` while most zones reached it. An outage of the
  whole bucket therefore does nothing, even if it does not begin or end for all nodes at once.
- It hands back once every role has reached the head's waiting controller, because that controller would replace the
  leaders that it does not hear. Roles that still cannot do so after ``PATIENCE_S`` are left to it.
- The head must stay reachable for a while first, and twice as long after each recent takeover. If it has lacked the
  bucket, that time begins ``SKEW_S`` later.
- The standby resigns if it hears from too few zones, or if the head is back, has the bucket, and the marker has
  expired. The head may then be serving the majority.
- Once another deployment has taken the metadata log, the standby leaves it alone until its own head returns.
- Time for which the standby was itself paused counts towards none of these.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from enum import Enum, auto
from math import inf
from typing import Final, NamedTuple, assert_never

from raylog.controller.nodes.bucket_witness import SKEW_S
from raylog.controller.standby_posts import ZONES_MIN
from raylog.model.runtime.backoff import doubled
from raylog.storage.takeover_marker import STALE_S

SILENCE_S: Final = 2.0
FRESH_S: Final = 5.0
"""How long a witness's or a role's report counts."""
SETTLE_S: Final = 3.0
"""How long every role must have reached the head, after a single takeover."""
SETTLE_S_MAX: Final = 96.0
CALM_S: Final = 600.0
"""A takeover counts as recent for this long after it has ended."""
PATIENCE_S: Final = 150.0
"""After a long cut, TCP may take two minutes to resume a connection."""
PAUSE_S: Final = 1.5
"""A longer gap between two events means that the standby was paused."""


class Phase(Enum):
    WATCHING = auto()
    ACTIVE = auto()
    """From the decision to take over until the controller has stopped."""
    DISPLACED = auto()


@dataclass(frozen=True, slots=True)
class Briefed:
    """The head's controller has named the cluster's zones, including its own."""

    zones: frozenset[str]


@dataclass(frozen=True, slots=True)
class HeadProbed:
    zone: str
    responds: bool


@dataclass(frozen=True, slots=True)
class HeadHasBucket:
    pass


@dataclass(frozen=True, slots=True)
class HeadLacksBucket:
    zones: frozenset[str]
    """The zones that reached the bucket just afterwards. Empty if the standby did not."""


@dataclass(frozen=True, slots=True)
class RolePolled:
    role: Hashable
    zone: str | None
    reaches_head: bool
    """Whether the head's controller has just told this role that it is waiting for the hand-back."""


@dataclass(frozen=True, slots=True)
class MarkerRenewed:
    pass


@dataclass(frozen=True, slots=True)
class ControllerStopped:
    """The standby's controller was fenced, has failed, or has found the log in the hands of another deployment."""

    is_displaced: bool = False


@dataclass(frozen=True, slots=True)
class Tick:
    """Must occur several times a second."""


Event = Briefed | HeadProbed | HeadHasBucket | HeadLacksBucket | RolePolled | MarkerRenewed | ControllerStopped | Tick


class Effect(Enum):
    TAKE_OVER = "most zones find the head silent"
    TAKE_OVER_FOR_BUCKET = "most zones reach the bucket, but the head does not"
    HAND_BACK = "the head is back"
    RESIGN = "the standby is cut off from most zones or from the bucket"


class _Witness(NamedTuple):
    reported_s: float
    silent_since_s: float | None


class _Role(NamedTuple):
    reported_s: float
    reaches_head: bool


class Takeover:
    """All times come from the monotonic clock."""

    def __init__(self, now_s: float) -> None:
        self.phase = Phase.WATCHING
        self._zones: frozenset[str] = frozenset()
        self._witnesses: dict[str, _Witness] = {}
        self._roles: dict[Hashable, _Role] = {}
        self._heard_s: dict[str | None, float] = {}
        """When a witness or a role of each zone last reported."""
        self._handled_s = self._renewed_s = now_s
        self._some_since_s = self._all_since_s = inf
        """Since when some roles, and all of them, have reached the head."""
        self._recent_takeovers = 0
        self._ended_s = -inf
        self._lacked_s = -inf
        """When the head last lacked the bucket."""
        self._lacking_since_s = inf
        """Since when it has lacked the bucket while most zones reached it."""

    def is_ready(self, head_zone: str | None, now_s: float) -> bool:
        """Return whether enough witnesses outside the head's zone respond for a takeover."""
        return self._are_most(len(self._fresh_witnesses(now_s).keys() - {head_zone}))

    def handle(self, event: Event, now_s: float) -> Effect | None:
        if now_s - self._handled_s > PAUSE_S:
            self._resume(now_s)
        self._handled_s = now_s
        match event:
            case Briefed(zones):
                self._zones = zones
            case HeadProbed(zone, responds):
                self._note_probe(zone, responds, now_s)
            case HeadHasBucket():
                self._lacking_since_s = inf
            case HeadLacksBucket(zones):
                self._note_lack(zones, now_s)
            case RolePolled(role, zone, reaches_head):
                if self.phase is Phase.ACTIVE:
                    self._roles[role] = _Role(now_s, reaches_head)
                    self._heard_s[zone] = now_s
            case MarkerRenewed():
                self._renewed_s = now_s
            case ControllerStopped(is_displaced):
                self._end(Phase.DISPLACED if is_displaced else Phase.WATCHING, now_s)
            case Tick():
                return self._decide(now_s)
            case _:
                assert_never(event)
        return None

    def _resume(self, now_s: float) -> None:
        """After a pause, start every wait again. The marker has really aged."""
        self._witnesses = {
            zone: _Witness(now_s, None if one.silent_since_s is None else now_s)
            for zone, one in self._fresh_witnesses(self._handled_s).items()
        }
        self._roles = dict.fromkeys(self._roles, _Role(now_s, False))
        self._heard_s = {zone: at_s + now_s - self._handled_s for zone, at_s in self._heard_s.items()}
        self._some_since_s = self._all_since_s = self._lacking_since_s = inf

    def _note_probe(self, zone: str, responds: bool, now_s: float) -> None:
        last = self._witnesses.get(zone)
        since_s = None if last is None or now_s - last.reported_s > FRESH_S else last.silent_since_s
        self._witnesses[zone] = _Witness(now_s, None if responds else now_s if since_s is None else since_s)
        self._heard_s[zone] = now_s
        if responds and self.phase is Phase.DISPLACED:
            self.phase = Phase.WATCHING

    def _note_lack(self, zones: frozenset[str], now_s: float) -> None:
        since_s = min(self._lacking_since_s, now_s) if self._lacks_bucket(now_s) else now_s
        self._lacked_s, self._lacking_since_s = now_s, since_s if self._are_most(len(zones & self._zones)) else inf

    def _lacks_bucket(self, now_s: float) -> bool:
        return now_s - self._lacked_s <= FRESH_S

    def _decide(self, now_s: float) -> Effect | None:
        if self.phase is Phase.ACTIVE:
            effect = self._reason_to_stop(now_s)
            if effect is not None:
                self._end(Phase.WATCHING, now_s)
            return effect
        if self.phase is Phase.DISPLACED or (effect := self._reason_to_start(now_s)) is None:
            return None
        self.phase = Phase.ACTIVE
        self._renewed_s = now_s
        self._recent_takeovers = self._recent_takeovers + 1 if now_s - self._ended_s < CALM_S else 1
        return effect

    def _reason_to_start(self, now_s: float) -> Effect | None:
        if self._is_silent_for(SILENCE_S, now_s):
            return Effect.TAKE_OVER
        is_lasting = self._lacks_bucket(now_s) and self._lacked_s - self._lacking_since_s >= SKEW_S
        return Effect.TAKE_OVER_FOR_BUCKET if is_lasting else None

    def _reason_to_stop(self, now_s: float) -> Effect | None:
        is_silent = self._is_silent_for(0.0, now_s)
        heard = sum(now_s - self._heard_s.get(zone, -inf) <= FRESH_S for zone in self._zones)
        may_serve = not is_silent and not self._lacks_bucket(now_s)
        if not self._are_most(heard) or (may_serve and now_s - self._renewed_s > STALE_S):
            return Effect.RESIGN
        self._roles = {role: one for role, one in self._roles.items() if now_s - one.reported_s <= FRESH_S}
        is_fit = not is_silent and now_s - self._lacked_s > SKEW_S
        reached = sum(one.reaches_head for one in self._roles.values()) if is_fit else 0
        self._some_since_s = min(self._some_since_s, now_s) if reached else inf
        self._all_since_s = min(self._all_since_s, now_s) if reached and reached == len(self._roles) else inf
        settle_s = doubled(SETTLE_S, self._recent_takeovers - 1, limit=SETTLE_S_MAX)
        is_due = now_s >= min(self._all_since_s, self._some_since_s + PATIENCE_S) + settle_s
        return Effect.HAND_BACK if is_due else None

    def _end(self, phase: Phase, now_s: float) -> None:
        """Another takeover needs a new silence."""
        self.phase, self._ended_s = phase, now_s
        self._witnesses = {zone: one._replace(silent_since_s=None) for zone, one in self._witnesses.items()}
        self._roles = {}
        self._some_since_s = self._all_since_s = self._lacking_since_s = inf

    def _is_silent_for(self, duration_s: float, now_s: float) -> bool:
        """Return whether the reports of most zones span a silence of this length."""
        spans = (
            one.reported_s - one.silent_since_s
            for one in self._fresh_witnesses(now_s).values()
            if one.silent_since_s is not None
        )
        return self._are_most(sum(span_s >= duration_s for span_s in spans))

    def _fresh_witnesses(self, now_s: float) -> dict[str, _Witness]:
        return {
            zone: one
            for zone, one in self._witnesses.items()
            if zone in self._zones and now_s - one.reported_s <= FRESH_S
        }

    def _are_most(self, zone_count: int) -> bool:
        return len(self._zones) >= ZONES_MIN and 2 * zone_count > len(self._zones)
