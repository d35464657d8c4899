"""A leader hangs if its polls have stopped. It gets a successor beside it, and the bucket fences the old process.

A wrong guess is safe, as fencing does not depend on it, but it costs a fail-over. So these rules hold:

- Only a leader that this controller has heard before is judged.
- Where there are thousands, each polls less often and may be silent for longer (``stretch``).
- Each successor gets more time than the last, as it may have much to recover.
- A controller that was paused itself, or is cut off from most nodes, judges nobody.
- A leader that is being started is not judged, whoever has ordered that. Starting takes long where much else starts, and a
  successor would only wait behind it in the same queue. Its silence counts from when its process is up, and then it may have much
  to recover, too.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from raylog.controller.ports import LeaderLauncher, LeaderSite
from raylog.model.clock import Clock
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId
from raylog.model.limits import stretch
from raylog.model.logs import RoleLogger, fields

_LOOKS_PER_SILENCE = 5
_PATIENCE_GROWTH = 3
_PATIENCE_S_MAX = 1800.0
_START_S_MAX = 120.0
"""A process that takes longer to start hangs. Ray gives a worker up after a minute and starts another one, and a successor would
end both in the moment when they are ready."""


@dataclass(slots=True)
class _Leader:
    heard_at_s: float
    silence_s_max: float
    """After it the leader counts as away."""
    patience_s: float
    """After it the leader gets a successor."""
    starting_since_s: float | None = None
    """Since when a process of it has been starting, as far as anybody has seen."""
    has_lost_node: bool = False
    """Whether its node has gone since it was last heard."""

    def starts(self, now_s: float) -> None:
        """A new process of it has been ordered, by this controller or by Ray."""
        self.starting_since_s = now_s
        self.patience_s = min(self.patience_s * _PATIENCE_GROWTH, _PATIENCE_S_MAX)

    def is_up(self, now_s: float) -> None:
        self.starting_since_s, self.heard_at_s = None, now_s

    def is_due(self, now_s: float) -> bool:
        """Whether to look at its process."""
        return self.starting_since_s is not None or now_s - self.heard_at_s > self.patience_s


class LeaderWatch:
    """Times are of the monotonic clock."""

    def __init__(
        self,
        launcher: LeaderLauncher,
        needed: Callable[[], Mapping[LeaderId, LeaderSite]],
        clock: Clock,
        silence_s_max: float,
        log: RoleLogger,
    ) -> None:
        """``needed`` returns the leaders that must run and can, by id."""
        self._launcher = launcher
        self._needed = needed
        self._clock = clock
        self._silence_s_max = silence_s_max
        self._log = log
        self._leaders: dict[LeaderId, _Leader] = {}
        self._owed: dict[LeaderId, frozenset[str]] = {}
        """Leaders whose successors could not be started, each with what was ``away`` then. One whose node only lacks the bucket
        goes on polling, so its silence would never bring it another attempt."""
        self.away: frozenset[str] = frozenset()
        """The starts of nodes that do not answer. No process comes up there. ``NodeKeeper`` sets it."""
        self.is_cut_off = False
        """Whether this controller reaches few nodes. ``NodeWatch`` sets it."""

    @property
    def stretch(self) -> float:
        """How many times as long as usual a poll of a leader may last, and a leader may be silent."""
        return stretch(len(self._leaders))

    def heard(self, leader_id: LeaderId) -> None:
        """The leader has registered or begun a poll."""
        silence_s_max = self._silence_s_max * self.stretch
        self._leaders[leader_id] = _Leader(self._clock.monotonic(), silence_s_max, patience_s=silence_s_max)

    def forget(self, leader_id: LeaderId) -> None:
        """The leader has been ended on purpose."""
        self._leaders.pop(leader_id, None)
        self._owed.pop(leader_id, None)

    def lost_node(self, leader_id: LeaderId) -> None:
        """The leader's node is gone. The leader counts as away until it is heard again, from another node."""
        if (leader := self._leaders.get(leader_id)) is not None:
            leader.has_lost_node = True

    async def succeed(self, sites: Mapping[LeaderId, LeaderSite]) -> None:
        """The nodes of these leaders do not answer. Start successors at these sites, except for leaders that are being started
        again already."""
        now_s = self._clock.monotonic()
        for leader_id in sites:
            if leader_id not in self._leaders:  # an earlier controller has heard it
                self.heard(leader_id)
            self.lost_node(leader_id)
        done = await asyncio.gather(*(self._judge(id_, site, self._leaders[id_], now_s) for id_, site in sites.items()))
        self._owed |= {leader_id: self.away for leader_id, is_done in zip(sites, done, strict=True) if not is_done}

    def is_there(self, leader_id: LeaderId) -> bool:
        """Whether the leader was heard recently, so that it can be given partitions. It need not lead any yet."""
        leader = self._leaders.get(leader_id)
        return (
            leader is not None
            and not leader.has_lost_node
            and self._clock.monotonic() - leader.heard_at_s <= leader.silence_s_max
        )

    async def run(self) -> None:
        """Runs until cancelled. Any error of the launcher but RetryError ends it."""
        interval_s = self._silence_s_max / _LOOKS_PER_SILENCE
        while True:
            slept_at_s = self._clock.monotonic()
            await self._clock.sleep(interval_s)
            now_s = self._clock.monotonic()
            if self.is_cut_off or now_s - slept_at_s > 2 * interval_s:
                for leader in self._leaders.values():
                    leader.heard_at_s = now_s
            await self._look(now_s)

    async def _look(self, now_s: float) -> None:
        needed = self._needed()
        owed, self._owed = self._owed, {}
        await self.succeed({id_: needed[id_] for id_, away in owed.items() if id_ in needed and away & self.away})
        due = [(id_, leader) for id_, leader in self._leaders.items() if id_ in needed and leader.is_due(now_s)]
        await asyncio.gather(*(self._judge(id_, needed[id_], leader, now_s) for id_, leader in due))

    async def _judge(self, leader_id: LeaderId, site: LeaderSite, leader: _Leader, now_s: float) -> bool:
        """False: the launcher has failed."""
        try:
            is_starting = await self._launcher.is_starting(leader_id, self.away)
        except RetryError as error:
            self._log.warning(
                "a leader does not answer, and neither does Ray", extra=fields(leader=leader_id, error=error)
            )
            return False
        since_s = leader.starting_since_s
        if is_starting and since_s is None:
            leader.starts(now_s)
        elif not is_starting and since_s is not None:
            leader.is_up(now_s)
        elif since_s is None or now_s - since_s > max(_START_S_MAX, leader.patience_s):
            return await self._replace(leader_id, site, leader, now_s)
        return True

    async def _replace(self, leader_id: LeaderId, site: LeaderSite, leader: _Leader, now_s: float) -> bool:
        self._log.warning(
            "a leader is silent, starting a successor",
            extra=fields(leader=leader_id, silent_s=round(now_s - leader.heard_at_s)),
        )
        try:
            await self._launcher.replace_leader(leader_id, site)
        except RetryError as error:
            self._log.warning(
                "the successor cannot be started, trying again", extra=fields(leader=leader_id, error=error)
            )
            return False
        if self._leaders.get(leader_id) is leader:  # not heard again meanwhile
            leader.starts(now_s)
        return True
