"""Passes each gateway's waits and cuts on to all others, and tells it when they have acted on them.

The state is only in memory. A gateway takes part from its first report on, which it sends as soon as a client that may
need its order kept has connected. ``gateway.redirects.order`` has the rules.
"""

from collections.abc import Callable
from dataclasses import dataclass
from math import inf
from typing import Final

from raylog.controller.context import Context
from raylog.model.broker_switches import ClientKey, SwitchNotice, SwitchReport, Wait, WaitId
from raylog.model.features import CUTS_SINCE
from raylog.model.limits.controller import stretch

SILENT_S_MAX: Final = 5.0
"""A gateway whose report is overdue by this long has exited or hangs, and no longer delays the others."""
START_S: Final = 1.0 + SILENT_S_MAX
"""The time that gateways get to find a new controller: a pause after a failed call, and then the usual silence."""
_SILENT_CALLS: Final = 4
"""Silence counts only once another gateway has made this many calls, because the controller itself may be slow."""


@dataclass(slots=True)
class _Member:
    report: SwitchReport
    calls_s: tuple[float, ...]
    due_s: float
    """Since when its next report is awaited."""


class SwitchBoard:
    """The state machine. ``version`` rises whenever all gateways have something to learn."""

    def __init__(self, version: int, now_s: float) -> None:
        self.version = self._first_version = version
        self._complete_s = now_s + START_S
        self.members: dict[str, _Member] = {}
        self._waits: dict[WaitId, tuple[int, Wait]] = {}
        """Each wait, cut and ended cut is stored with the version that published it."""
        self._cuts: dict[ClientKey, int] = {}
        self._ended: dict[ClientKey, int] = {}

    def await_gateways(self, now_s: float) -> None:
        """Grant nothing until all gateways have had the time for their first report."""
        self._complete_s = now_s + START_S

    def sync(self, report: SwitchReport, now_s: float, is_lost: Callable[[str], bool]) -> SwitchNotice:
        """Take a gateway's report. ``is_lost`` tells whether a node is known to be gone."""
        known = self.members.get(report.gateway)
        if known is not None and report.number < known.report.number:
            return SwitchNotice(version=report.version)
        calls_s = (*(known.calls_s[1:] if known else (-inf,) * (_SILENT_CALLS - 1)), now_s)
        self.members = {
            name: one
            for name, one in self.members.items()
            if calls_s[0] - one.due_s <= SILENT_S_MAX and not is_lost(one.report.node_id)
        }
        self.members[report.gateway] = _Member(report, calls_s, inf)
        self._publish()
        is_complete = now_s >= self._complete_s and (calls_s[0] > -inf or now_s >= self._complete_s + SILENT_S_MAX)
        seen = min(self._seen(one.report) for one in self.members.values()) if is_complete else 0
        self._ended = {client: version for client, version in self._ended.items() if version > seen}
        for one in self.members.values():
            if one.report.version != self.version or one.report.waits or one.report.undrained or one.report.cuts:
                one.due_s = min(one.due_s, now_s)
        return self._notice(report, seen)

    def _seen(self, report: SwitchReport) -> int:
        """Return the report's version, unless that is another controller's."""
        return report.version if self._first_version <= report.version <= self.version else 0

    def _publish(self) -> None:
        new, reports = self.version + 1, [one.report for one in self.members.values()]
        waits = {wait.wait_id: self._waits.get(wait.wait_id) or (new, wait) for one in reports for wait in one.waits}
        cuts = {client: self._cuts.get(client, new) for one in reports for client in one.cuts}
        if not waits.keys() <= self._waits.keys() or cuts.keys() != self._cuts.keys():
            self.version = new
        self._ended |= {client: new for client in self._cuts if client not in cuts}
        self._waits, self._cuts = waits, cuts

    def _notice(self, report: SwitchReport, seen_by_all: int) -> SwitchNotice:
        undrained = {wait_id for one in self.members.values() for wait_id in one.report.undrained}
        granted = [
            wait.wait_id
            for wait in report.waits
            if self._waits[wait.wait_id][0] <= seen_by_all and wait.wait_id not in undrained
        ]
        seen = self._seen(report)
        return SwitchNotice(
            version=self.version,
            waits=tuple(wait for version, wait in self._waits.values() if version > seen),
            granted=frozenset(granted),
            cutting=tuple(self._cuts),
            announced=frozenset(client for client in report.cuts if self._cuts[client] <= seen_by_all),
            paused=frozenset((*self._cuts, *self._ended)),
        )


class BrokerSwitches:
    """Serves the board to the gateways."""

    def __init__(self, context: Context) -> None:
        self._metadata = context.metadata
        self._clock = context.clock
        self._poll_s_max = context.limits.controller.poll_s_max
        # Each controller starts at a later slot, so its versions are above those of its predecessors.
        self._board = SwitchBoard((context.metadata.slot + 1) << 32, context.clock.monotonic())
        self._awaits_upgrade = context.metadata.version < CUTS_SINCE

    async def sync_switches(self, report: SwitchReport) -> SwitchNotice:
        if self._awaits_upgrade:  # other gateways may still be using the legacy call
            self._awaits_upgrade = False
            self._board.await_gateways(self._clock.monotonic())
        version = self._board.version
        notice = self._board.sync(report, self._clock.monotonic(), self._is_lost)
        if self._board.version != version:
            self._metadata.notify_waiters()
        return notice

    async def watch_switches(self, version: int) -> int:
        board = self._board
        await self._metadata.wait_until(
            lambda: board.version != version, self._poll_s_max * stretch(len(board.members))
        )
        return board.version

    def _is_lost(self, node_id: str) -> bool:
        broker = self._metadata.durable.brokers.get(node_id)
        return broker is None or broker.retired
