"""Runs the standby controller: it gathers the reports that ``takeover`` needs, and carries out its decisions."""

import asyncio
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Final

from raylog.controller.context import Context
from raylog.controller.controller import Controller
from raylog.controller.ports import Ports
from raylog.controller.standby.guests import GuestLauncher, NodesWithoutRay, ports_without_ray
from raylog.controller.standby.ports import Head, Reserves, Survey
from raylog.controller.standby.takeover import (
    Briefed,
    ControllerStopped,
    Effect,
    Event,
    HeadHasBucket,
    HeadLacksBucket,
    HeadProbed,
    MarkerRenewed,
    RolePolled,
    Takeover,
    Tick,
)
from raylog.controller.standby_posts import Briefing, Post, standby_status
from raylog.model.errors import FencedError, RefusedDeploymentError, RetryError
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.runtime.tasks import gather, start_background, wait_for_cancelled
from raylog.model.runtime.unexpected import report
from raylog.model.standby_follower import FollowerReport, poll_duration_s
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.stores.silence import is_responsive
from raylog.storage.takeover_marker import RENEWAL_S, TakeoverMarker, delete_marker, write_marker

_TICK_S: Final = 0.25
_PROBE_GAP_S: Final = 0.4
_HEAD_POLL_S: Final = 1.0
_BUCKET_PROBE_S_MAX: Final = 1.8
_STOP_S_MAX: Final = 2.0
"""How long a controller that is stopping waits for the bucket."""


class Standby:
    """``run`` must be running."""

    def __init__(
        self,
        *,
        deployment_id: str,
        store: ObjectStore,
        head: Head,
        reserves: Reserves,
        survey: Callable[[], Survey],
        new_context: Callable[[Ports], Context],
        clock: Clock,
        log: RoleLogger,
        on_stop: Callable[[], None] = lambda: None,
    ) -> None:
        """``survey`` and ``new_context`` are called at each takeover, and ``on_stop`` when its controller has
        stopped."""
        self._deployment_id = deployment_id
        self._store = store
        self._head = head
        self._reserves = reserves
        self._survey = survey
        self._new_context = new_context
        self._clock = clock
        self._log = log
        self._on_stop = on_stop
        self._takeover = Takeover(clock.monotonic())
        self.briefing: Briefing | None = None
        self.controller: Controller | None = None
        """The controller that the roles must call, or None if that is the head's."""
        self._switched = asyncio.Event()
        self._witnesses: dict[str, asyncio.Task[None]] = {}
        self._zone_of: dict[str, str | None] = {}
        self._term: asyncio.Task[None] | None = None
        self._epoch = 0
        """The epoch in which this standby last opened the metadata log."""
        self._failed_probes: Counter[str] = Counter()
        """How often each zone's probe of the bucket has failed, which selects its next witness."""

    async def brief(self, briefing: Briefing) -> bool:
        """Take the head's latest briefing, and return whether this standby is ready to take over. Raises FencedError
        if it has taken over from the sender."""
        if briefing.epoch < self._epoch:
            raise FencedError(f"The standby controller has taken over the metadata log at epoch {self._epoch}.")
        self.briefing = briefing
        self._zone_of = {post.node: post.zone for post in briefing.reserves}
        self._handle(Briefed(briefing.zones))
        for zone in sorted(briefing.zones):
            if zone not in self._witnesses or self._witnesses[zone].done():
                self._witnesses[zone] = start_background(self._ask_witnesses(zone))
        return self._takeover.is_ready(briefing.head_zone, self._clock.monotonic())

    async def poll(self, follower: FollowerReport) -> bool:
        """Long-poll for whether the roles must call this standby."""
        self._handle(RolePolled(follower.role, self._zone_of.get(follower.node), follower.reaches_head))
        if follower.uses_standby == (self.controller is not None):
            with suppress(TimeoutError):
                async with asyncio.timeout(poll_duration_s(follower.uses_standby)):
                    await self._switched.wait()
        return self.controller is not None

    async def run(self) -> None:
        """Take over and hand back as often as needed, until cancelled."""
        comparing = start_background(self._compare_bucket_access())
        try:
            while True:
                await self._clock.sleep(_TICK_S)
                effect = self._handle(Tick())
                if effect in (Effect.TAKE_OVER, Effect.TAKE_OVER_FOR_BUCKET):
                    self._log.warning("taking over from the head's controller", extra=fields(reason=effect.value))
                    await self._end_term()
                    self._term = start_background(self._run_term())
                elif effect is not None:
                    self._log.warning("handing back to the head's controller", extra=fields(reason=effect.value))
                    await self._end_term()
                    await self._delete_marker()
        finally:
            for task in (tasks := [comparing, *self._witnesses.values()]):
                task.cancel()
            await wait_for_cancelled(tasks)
            await self._end_term()

    def _handle(self, event: Event) -> Effect | None:
        return self._takeover.handle(event, self._clock.monotonic())

    async def _ask_witnesses(self, zone: str) -> None:
        """Ask one of the zone's reserves about the head, and the next one if it does not respond."""
        turn = 0
        while posts := self._reserves_of(zone):
            try:
                responds = await self._reserves.probe_head(posts[turn % len(posts)])
            except RetryError:
                turn += 1
            else:
                self._handle(HeadProbed(zone, responds))
            await self._clock.sleep(_PROBE_GAP_S)

    def _reserves_of(self, zone: str) -> list[Post]:
        """Return the zone's reserves, with another node before another reserve of the same one."""
        posts = () if self.briefing is None else self.briefing.reserves
        return sorted((post for post in posts if post.zone == zone), key=lambda post: post.reserve or 0)

    async def _compare_bucket_access(self) -> None:
        """Ask the head whether it lacks the bucket, and only then probe the bucket from every zone."""
        while True:
            await self._clock.sleep(_HEAD_POLL_S)
            with suppress(RetryError):
                lacks_bucket = await self._head.lacks_bucket()
                self._handle(HeadLacksBucket(await self._zones_with_bucket()) if lacks_bucket else HeadHasBucket())

    async def _zones_with_bucket(self) -> frozenset[str]:
        zones = [] if self.briefing is None else sorted(self.briefing.zones)
        has_bucket, *reached = await gather(is_responsive(self._store), *map(self._reaches_bucket, zones))
        return frozenset(zone for zone, reaches in zip(zones, reached, strict=True) if reaches and has_bucket)

    async def _reaches_bucket(self, zone: str) -> bool:
        if posts := self._reserves_of(zone):
            with suppress(RetryError, TimeoutError):
                async with asyncio.timeout(_BUCKET_PROBE_S_MAX):
                    if await self._reserves.probe_bucket(posts[self._failed_probes[zone] % len(posts)]):
                        return True
        self._failed_probes[zone] += 1
        return False

    async def _end_term(self) -> None:
        if (term := self._term) is not None:
            self._term = None
            term.cancel()
            await asyncio.wait([term])

    async def _run_term(self) -> None:
        """Serve as the controller until cancelled. No process can restart without the head, so a failure only ends
        this term, and the next one starts from the metadata log as a new process would."""
        is_displaced = False
        try:
            await self._serve()
        except FencedError as error:
            self._log.warning("another controller has taken over from the standby", extra=fields(reason=error))
        except RefusedDeploymentError as error:
            self._log.error("the standby must not use the bucket", extra=fields(reason=error))
            is_displaced = True
            await self._delete_marker()
        except Exception as error:  # noqa: BLE001 (see above)
            report("the standby's controller failed", error)
        self._handle(ControllerStopped(is_displaced))

    async def _serve(self) -> None:
        assert self.briefing is not None
        survey, is_marked = self._survey(), asyncio.Event()
        marker = TakeoverMarker(
            deployment_id=self._deployment_id, node=self.briefing.standby.node, since_ms=self._clock.wall_ms()
        )
        launcher = GuestLauncher(self._reserves, self.briefing.reserves, survey)
        nodes = NodesWithoutRay(self._reserves, self.briefing.reserves, survey)
        context = launcher.context = self._new_context(ports_without_ray(launcher, nodes))
        context.takeover = partial(standby_status, marker.node, "active", marker.since_ms, launcher.hosts)
        context.metrics.standby_active.set(1)
        renewing = start_background(self._renew(marker, is_marked))
        try:
            answers = await gather(*(nodes.answers(node.name) for node in survey.nodes))
            away = frozenset(
                node.start_id for node, answered in zip(survey.nodes, answers, strict=True) if not answered
            )
            await is_marked.wait()
            known = [replace(node, starts_processes=False) for node in survey.nodes]
            controller = Controller(context, deployment_id=self._deployment_id, nodes=known, away=away)
            await self._run_controller(controller, context)
        finally:
            renewing.cancel()
            self._on_stop()
            await wait_for_cancelled([renewing])

    async def _run_controller(self, controller: Controller, context: Context) -> None:
        try:
            await controller.start()
            self._epoch = context.metadata.epoch
            self._switch(controller)
            await asyncio.shield(controller.closed)
        finally:
            self._switch(None)
            with suppress(TimeoutError):
                async with asyncio.timeout(_STOP_S_MAX):
                    await controller.close()

    def _switch(self, controller: Controller | None) -> None:
        self.controller = controller
        self._switched.set()
        self._switched = asyncio.Event()

    async def _renew(self, marker: TakeoverMarker, is_marked: asyncio.Event) -> None:
        for renewals in count():
            with suppress(RetryError):
                await write_marker(self._store, replace(marker, renewals=renewals))
                self._handle(MarkerRenewed())
                is_marked.set()
            await self._clock.sleep(RENEWAL_S)

    async def _delete_marker(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(_STOP_S_MAX):
                await delete_marker(self._store)
