"""Directed scenarios for the standby controller. Clients in every zone write and read throughout."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any

from raylog.controller.nodes.bucket_witness import SKEW_S
from raylog.controller.standby.takeover import SETTLE_S
from raylog.model.admin import NewTopic
from raylog.model.errors import RetryError
from raylog.storage.takeover_marker import STALE_S
from tests.harness.faulty_store import NO_FAULTS
from tests.sim.availability.faults import BUCKET_TAKEOVER_S, TAKEOVER_S
from tests.sim.availability.kinds import LastingFault
from tests.sim.availability.phase import AvailabilityPhase
from tests.sim.head.cluster import HEAD_NODE, HeadCluster
from tests.sim.head.faults import cut, head_zone, outside, power_off, zone_of
from tests.sim.loop import Process
from tests.sim.nemesis import BAD, ROUGH
from tests.sim.run import Run
from tests.sim.shape import Shape, limits

_SHAPE = Shape(
    gateways=3,
    has_nodes=True,
    has_zones=True,
    is_wal_shared=True,
    is_wal_remote=True,
    watches_roles=True,
    has_standby=True,
    is_checked=False,
    limits=limits(checkpoint_slots=40, trim_grace_s=200.0),
)
_START_S = 3.0
"""A leader recovers, registers, and appears in all routing tables."""
_FAILOVER_S = TAKEOVER_S + _START_S
_CRASH_S = 1.4 * _SHAPE.limits.controller.leader_silence_s_max + _START_S
_RETURN_S = SETTLE_S + 4.0 + _START_S
"""From the head's return until its controller has a ready standby, and the guests have ended."""
_OUTAGE_S = 24.0
"""Longer than any record may wait for a takeover."""


class Story(AvailabilityPhase):
    """Runs a script of faults, which says how long records may wait for each."""

    def __init__(self, run: Run, script: Callable[[Story], Awaitable[None]]) -> None:
        super().__init__(run.cluster, run.world, run.client, Random(f"{run.seed}/story"))
        self.cluster: HeadCluster = run.cluster
        self.rng = self._rng
        self._script = script

    async def _disturb(self) -> None:
        await self._settled_routes()
        await self.cluster.expect_hand_back(_RETURN_S)
        script = asyncio.ensure_future(self._script(self))
        while not script.done() and not self._has_failed:
            await self._serve(1.0)
        if not script.cancel():
            script.result()

    def allow(self, fault: str, recovery_s: float) -> None:
        self.cluster.trace.event("waited", f"{self._waited_s:.1f} s with {self._fault}")
        self._allow(fault, recovery_s)

    def expect(self, holds: object, damage: str) -> None:
        if not holds:
            self._world.odd(f"{damage}, with {self._fault}")

    async def expect_takeover(self) -> None:
        await asyncio.sleep(TAKEOVER_S)
        self.expect(self.cluster.active_standby, "no takeover: the standby is not active")
        await self.expect_new_topic()

    async def expect_new_topic(self) -> None:
        topic = NewTopic(name=f"new-{len(self.cluster.trace.lines)}", partitions=3)
        try:
            async with asyncio.timeout(_START_S + 1.0):
                (result,) = await self.cluster.seat.call("create_topics", [topic])
        except (RetryError, TimeoutError) as error:
            self.expect(False, f"no controller: a topic could not be created ({error!r})")
        else:
            self.expect(not result.error_code, f"no controller: {result}")

    def expect_takeovers(self, number: int) -> None:
        found = len(self.cluster.takeovers)
        self.expect(found <= number, f"needless takeover: {found} instead of {number}")

    async def expect_return(self, within_s: float = _RETURN_S) -> None:
        """The head has just become reachable."""
        self.allow("the head's return", within_s)
        await self.cluster.expect_hand_back(within_s)
        await self.expect_new_topic()

    def let_clients_bootstrap_again(self) -> None:
        """The standby's Metadata omits the head's zone, so a client may know none of its brokers."""
        servers = [self.cluster.gateway_address(index) for index in range(self.cluster.shape.gateways)]
        for application in self._applications:
            for client in (application.producer, application.consumer):
                client.brokers.bootstrap_servers = servers

    def refresh_clients(self) -> None:
        for application in self._applications:
            for client in (application.producer, application.consumer):
                client.brokers.refresh(self._topics)

    async def until(self, at_s: float) -> None:
        await asyncio.sleep(at_s - self.cluster.loop.time())

    def lose_head_zone(self, seconds: float) -> float:
        """Cut the power of the head's zone, and return the time at which it is restored."""
        self.allow("the head's zone without power", _FAILOVER_S)
        power_off(self.cluster, head_zone(self.cluster), seconds, seen_s=1.0)
        return self.cluster.loop.time() + seconds

    def cut_head_zone(self, seconds: float) -> float:
        """Cut the head's zone off from all but the storage, and return the time at which the cut heals."""
        self.allow("the head's zone cut off", _FAILOVER_S)
        cut(self.cluster, head_zone(self.cluster), seconds)
        return self.cluster.loop.time() + seconds


async def lost_head_zone(story: Story) -> None:
    """The head's zone loses power, and returns."""
    back_s = story.lose_head_zone(_OUTAGE_S)
    await story.expect_takeover()
    await story.until(back_s)
    await story.expect_return()
    story.expect_takeovers(1)


async def crash_without_head(story: Story) -> None:
    """A leader, a guest or a reserve crashes while Ray can restart nothing."""
    cluster = story.cluster
    back_s = story.lose_head_zone(_OUTAGE_S + 12.0)
    await story.expect_takeover()
    await asyncio.sleep(story.rng.uniform(0, 8.0))
    leaders = [one for one in cluster.leaders.values() if one.role is not None and not one.is_dead]
    reserves = [one for one in cluster.posts.processes.values() if one.kind == "reserve" and not one.is_dead]
    victim = story.rng.choice(story.rng.choice((leaders, leaders, cluster.guests, reserves)))
    story.allow(f"a crash of {victim.name} without the head", _CRASH_S)
    cluster.kill(victim)
    await story.until(back_s)
    await story.expect_return()


async def lost_reserve(story: Story) -> None:
    """A node loses its reserve and its leader. Further leaders for it would only pile up on the other node."""
    cluster = story.cluster
    back_s = story.lose_head_zone(2 * _OUTAGE_S)
    await story.expect_takeover()
    assert cluster.active_standby is not None
    leaders = cluster.active_standby.role._parts.metadata.durable.leaders
    known, node = len(leaders), story.rng.choice(outside(cluster, head_zone(cluster)))
    story.allow(f"the loss of the reserve and the leaders of {node}", 2 * _CRASH_S)
    reserves = [one for one in cluster.posts.processes.values() if one.kind == "reserve"]
    for process in (*reserves, *cluster.leaders.values()):
        if process.node == node and not process.is_dead:
            cluster.kill(process)
    await story.until(back_s - 1.0)
    story.expect(len(leaders) == known, f"leaders multiply: {known} have become {len(leaders)}")
    await story.expect_return()


async def cut_head_zone(story: Story) -> None:
    """The head's fenced roles restart and reach the bucket, but must not fence the standby or its guests. After the
    cut, one node needs long to reconnect."""
    cluster = story.cluster
    back_s = story.cut_head_zone(_OUTAGE_S)
    cluster.delay_reconnect(story.rng.choice(outside(cluster, head_zone(cluster))), 2 * _OUTAGE_S)
    await story.expect_takeover()
    opened = len(cluster.opened)
    await story.until(back_s)
    story.expect(not cluster.opened[opened:], f"duel: {_names(cluster.opened[opened:])} did not wait")
    story.allow("a node that has not reconnected", 0.0)
    await story.until(back_s + _OUTAGE_S)
    story.expect(cluster.active_standby, "early hand-back: some roles cannot reach the head")
    await story.expect_return()
    story.expect_takeovers(1)


async def partial_cuts(story: Story) -> None:
    """Only one zone loses the head, which is the head's to handle. Then all do, and they find it again one by one.

    The clients find it with the first zone. The standby may then advertise the head's brokers again, and no controller
    can tell that a healthy broker is unreachable only for clients.
    """
    cluster, rng = story.cluster, story.rng
    first = zone_of(cluster, rng.choice(outside(cluster, head_zone(cluster))))
    story.allow("a cut between two zones", 12.0 + _CRASH_S)
    cut(cluster, head_zone(cluster), 12.0, first)
    await asyncio.sleep(12.0 + _RETURN_S)
    story.expect_takeovers(0)
    await cluster.expect_hand_back(_RETURN_S)
    back_s = story.cut_head_zone(12.0)
    last = zone_of(cluster, rng.choice(outside(cluster, head_zone(cluster))))
    cut(cluster, head_zone(cluster), 12.0 + _OUTAGE_S, last)
    await story.expect_takeover()
    await story.until(back_s + 6.0)
    story.refresh_clients()
    await story.until(back_s + _OUTAGE_S)
    story.expect(cluster.active_standby, "early hand-back: a zone cannot reach the head")
    await story.expect_return()
    story.expect_takeovers(1)


async def spreading_cut(story: Story) -> None:
    """The head loses the standby's zone, and only later the other one."""
    cluster = story.cluster
    story.allow("a cut between two zones", 8.0 + _FAILOVER_S)
    cut(cluster, head_zone(cluster), 8.0 + _OUTAGE_S, zone_of(cluster, cluster.posts.standby.node))
    await asyncio.sleep(8.0)
    back_s = story.cut_head_zone(_OUTAGE_S)
    await story.expect_takeover()
    await story.until(back_s)
    story.allow("the head's return", _RETURN_S)
    await asyncio.sleep(1.0)
    story.expect(cluster.active_standby, "early hand-back: the standby has been shut down")
    await story.expect_return()


async def broken_link(story: Story) -> None:
    """The standby's node loses the head, which moves that node's leaders, and the standby if its zone has another."""
    cluster = story.cluster
    former = cluster.posts.standby
    story.allow("one broken link", 12.0 + _CRASH_S)
    cut(cluster, [HEAD_NODE], 12.0, [former.node])
    await asyncio.sleep(10.0)
    await story.expect_new_topic()
    await asyncio.sleep(2.0 + _RETURN_S)
    story.expect_takeovers(0)
    await cluster.expect_hand_back(_RETURN_S)
    standbys = [process for process in cluster.everyone if process.kind == "standby" and not process.is_dead]
    story.expect(len(standbys) == 1, f"two standbys: {_names(standbys)} are running")


async def flapping_head(story: Story) -> None:
    """The head's zone is cut off again soon after each hand-back would be due. The standby soon stops handing back."""
    for _ in range(6):
        await story.until(story.cut_head_zone(story.rng.uniform(5.0, 7.0)) + story.rng.uniform(8.0, 10.0))
    story.expect_takeovers(3)
    await story.expect_return(_RETURN_S + 4 * SETTLE_S)


async def takeover_without_bucket(story: Story) -> None:
    """The bucket fails while the standby takes over, and again while it hands back."""
    cluster, rng = story.cluster, story.rng

    def fail_bucket(seconds: float) -> None:
        if (weather := rng.choice((None, None, BAD, ROUGH))) is None:
            cluster.bucket.go_away(seconds)
        else:
            cluster.trace.event("weather", f"bad for {seconds:.0f} s")
            cluster.bucket.set_weather(weather)
            cluster.loop.later(seconds, cluster.bucket.set_weather, NO_FAULTS)

    back_s = rng.choice((story.lose_head_zone, story.cut_head_zone))(2 * _OUTAGE_S)
    await asyncio.sleep(rng.uniform(0, TAKEOVER_S))
    fail_bucket(seconds := rng.choice((3.0, STALE_S + 4.0)))
    story.allow("bucket errors during the takeover", seconds + 2 * _FAILOVER_S)
    await asyncio.sleep(seconds + _FAILOVER_S)
    await story.expect_takeover()
    await story.until(back_s + rng.uniform(0, 2 * SETTLE_S))
    fail_bucket(seconds := rng.choice((3.0, STALE_S + 4.0)))
    story.allow("bucket errors during the hand-back", seconds + STALE_S + _RETURN_S)
    await asyncio.sleep(seconds + _START_S)
    await story.expect_return(STALE_S + _RETURN_S)


async def loaded_bucket_takeover(story: Story) -> None:
    """The head or its zone loses the route to the bucket, while Ray keeps working. The bucket may then fail for all."""
    cluster, rng = story.cluster, story.rng
    nodes, fenced = rng.choice((head_zone(cluster), [HEAD_NODE])), cluster.controller
    leaders = [process for process in cluster.leaders.values() if process.node not in nodes]
    story.allow("the head without the bucket", BUCKET_TAKEOVER_S + _FAILOVER_S)
    back_s = cluster.loop.time() + 2.5 * _OUTAGE_S
    for node in nodes:
        cluster.bucket.cut_off(node, 2.5 * _OUTAGE_S)
    await asyncio.sleep(BUCKET_TAKEOVER_S - TAKEOVER_S)
    await story.expect_takeover()
    await asyncio.sleep(_FAILOVER_S)
    story.expect(fenced.role is None, "duel: the head's controller still runs")
    if rng.random() < 0.3:
        story.allow("an outage of the bucket during the takeover", STALE_S + 4.0 + _START_S)
        cluster.bucket.go_away(STALE_S + 4.0)
    await story.until(back_s)
    story.expect(cluster.active_standby, "early hand-back: the head lacks the bucket")
    await story.expect_return(SKEW_S + _RETURN_S)
    story.expect_takeovers(1)
    ended = [process for process in leaders if process.is_dead]
    story.expect(not ended, f"needless restart: {_names(ended)}")


async def flapping_route(story: Story) -> None:
    """The head's route to the bucket keeps returning for a few seconds. The standby stays until it holds."""
    story.allow("the head without the bucket", BUCKET_TAKEOVER_S + _FAILOVER_S)
    for seconds in (BUCKET_TAKEOVER_S + 2.0, *(story.rng.uniform(5.0, 15.0) for _ in range(3))):
        story.cluster.bucket.cut_off(HEAD_NODE, seconds)
        await asyncio.sleep(seconds + story.rng.uniform(1.0, 7.0))
        story.expect(story.cluster.active_standby, "early hand-back: the head's route has only just returned")
    await story.expect_return(SKEW_S + _RETURN_S)
    story.expect_takeovers(1)


async def skewed_outage(story: Story) -> None:
    """The bucket fails for all nodes, but not at the same time. The head is the last to find it again."""
    cluster, rng, skew_s = story.cluster, story.rng, 0.8 * SKEW_S
    story.allow("an outage of the bucket", _OUTAGE_S + skew_s + _FAILOVER_S)
    for node in cluster.shape.nodes:
        start_s, late_s = rng.uniform(0, skew_s), skew_s if node == HEAD_NODE else rng.uniform(0, skew_s / 2)
        cluster.loop.later(start_s, cluster.bucket.cut_off, node, _OUTAGE_S + late_s - start_s)
    await asyncio.sleep(_OUTAGE_S + skew_s + _FAILOVER_S)
    story.expect_takeovers(0)
    await story.expect_return()


async def new_head(story: Story) -> None:
    """The operator starts a head without Ray's state while the standby is active, and restarts the other nodes much
    later. Their gateways cannot serve clients in between."""
    cluster = story.cluster
    story.allow("a lost head", _FAILOVER_S)
    cut(cluster, [HEAD_NODE], 12.0)
    cluster.cut_power(HEAD_NODE, seen_s=1.0)
    await asyncio.sleep(story.rng.uniform(12.0, 13.0))
    story.expect(cluster.active_standby, "no takeover: the standby is not active")
    story.allow("a new head", _OUTAGE_S + _FAILOVER_S)
    cluster.replace_head()
    controller = cluster.seat.process
    await asyncio.sleep(_START_S)
    story.expect(controller in cluster.opened, "delayed head: it waited for another deployment's marker")
    await asyncio.sleep(_OUTAGE_S - _START_S)
    story.expect(not controller.is_dead, "duel: the new head's controller was fenced")
    story.expect_takeovers(1)
    power_off(cluster, outside(cluster, [HEAD_NODE]), 2.0, seen_s=1.0)
    await asyncio.sleep(2.0)
    await story.expect_return()


async def lone_head(story: Story) -> None:
    """The other zones lose power, possibly just after the standby has taken over, and leave its marker behind."""
    cluster, recovery_s = story.cluster, 3.0 + _CRASH_S
    if is_taken_over := story.rng.random() < 0.5:
        await story.until(story.cut_head_zone(TAKEOVER_S + 2.0))
        story.let_clients_bootstrap_again()
    story.allow("the head as the only survivor", recovery_s := recovery_s + is_taken_over * (STALE_S + _FAILOVER_S))
    power_off(cluster, outside(cluster, head_zone(cluster)), recovery_s + 15.0, seen_s=3.0)
    await asyncio.sleep(recovery_s)
    await story.expect_new_topic()
    await asyncio.sleep(15.0)
    story.expect_takeovers(is_taken_over)
    await story.expect_return()


async def lost_standby_zone(story: Story) -> None:
    """The standby's zone loses power or is cut off. Once it is back, the cluster survives the head's loss again."""
    cluster = story.cluster
    story.allow("the loss of the standby's zone", 2.0 + _START_S)
    lose = story.rng.choice((cut, partial(power_off, seen_s=story.rng.choice((3.0, 15.0)))))
    lose(cluster, zone_of(cluster, cluster.posts.standby.node), 20.0)
    await asyncio.sleep(20.0)
    story.allow("the zone's return", _START_S)
    await asyncio.sleep(_RETURN_S)
    story.expect_takeovers(0)
    await cluster.expect_hand_back(_RETURN_S)
    await lost_head_zone(story)


async def bare_head(story: Story) -> None:
    """The GCS is unavailable, and then a head without leaders restarts. Neither disturbs any leader."""
    cluster = story.cluster
    leaders = list(cluster.leaders.values())
    story.allow("an outage of the GCS", 0.0)
    cluster.keeper.has_ray = False
    await asyncio.sleep(15.0)
    cluster.keeper.has_ray = True
    story.expect_takeovers(0)
    story.allow("a restart of the head", 0.0)  # only its gateway's clients wait
    power_off(cluster, [HEAD_NODE], seconds := story.rng.choice((1.5, 4.0, 12.0)), seen_s=1.0)
    await asyncio.sleep(seconds)
    await cluster.expect_hand_back(_RETURN_S)
    await asyncio.sleep(_CRASH_S)
    story.expect(not cluster.guests, f"needless guest: {_names(cluster.guests)}")
    ended = [process for process in leaders if process.is_dead]
    story.expect(not ended, f"needless restart: {_names(ended)}")


def _names(processes: list[Process]) -> str:
    return ", ".join(process.name for process in processes)


def _shape(seed: str) -> Shape:
    """Every third seed has two nodes in each zone."""
    shape = replace(_SHAPE, produce_path=Random(f"{seed}/shape").choice(("bucket", "auto", "leader")))
    return replace(shape, gateways=6, nodes_per_zone=2) if _number(seed) % 3 == 2 else shape


def _lasting_shape(seed: str) -> Shape:
    faults = [fault for fault in reversed(LastingFault) if fault.can_disable_the_head]
    zone_sizes = Random(f"{seed}/zones").choice(((1, 1, 1), (2, 2, 2), (1, 2, 1), (2, 1, 1)))
    shape = replace(_shape(seed), gateways=sum(zone_sizes), zone_sizes=zone_sizes)
    return replace(shape, lasting_fault=faults[_number(seed) % len(faults)])


def _number(seed: str) -> int:
    return int(seed.rpartition("/")[2])


async def _tell(script: Callable[[Story], Awaitable[None]], run: Run) -> None:
    run.world.is_over = True  # the run's other clients would only make it slower
    await Story(run, script).run("unavailable")


async def _wait_for_standby(run: Run) -> None:
    """The shape selects the last phase."""
    await run.cluster.expect_hand_back(_RETURN_S)


_SCRIPTS = (
    lost_head_zone,
    crash_without_head,
    lost_reserve,
    cut_head_zone,
    partial_cuts,
    spreading_cut,
    broken_link,
    flapping_head,
    takeover_without_bucket,
    loaded_bucket_takeover,
    flapping_route,
    skewed_outage,
    lone_head,
    lost_standby_zone,
)
SCENARIOS: dict[str, tuple[Shape | Callable[[str], Shape], Any]] = {
    **{script.__name__: (_shape, partial(_tell, script)) for script in _SCRIPTS},
    "new_head": (_SHAPE, partial(_tell, new_head)),
    "bare_head": (replace(_SHAPE, is_head_bare=True), partial(_tell, bare_head)),
    "lasting_head_loss": (_lasting_shape, _wait_for_standby),
}
