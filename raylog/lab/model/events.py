"""Injects a scenario's events and random spot losses. An event whose target is gone is marked as skipped."""

import math
from collections.abc import Callable, Sequence
from operator import methodcaller
from typing import Final

from raylog.lab.experiment import Kind
from raylog.lab.model.cloud import Cloud, Host
from raylog.lab.model.leaders import Leaders
from raylog.lab.model.scenario import KINDS, Event
from raylog.lab.model.timeline import MARKS_MAX, Mark
from raylog.lab.model.world import World
from raylog.model.errors import InvalidError

_SPOT_DRAW_S: Final = 10
_RAYLET_SILENCE_S: Final = 5
"""After this long, the controller fails over a paused node."""


class Events:
    def __init__(self, world: World, cloud: Cloud, leaders: Leaders, kill_controller: Callable[[], None]) -> None:
        self._world = world
        self._cloud = cloud
        self._leaders = leaders
        self._kill_controller = kill_controller
        self._rng = world.rng("events")
        self._is_fixed_size = world.scenario.nodes_min >= world.scenario.nodes_max
        self.marks: list[Mark] = []

    def start(self) -> None:
        """Schedule the events. Raises InvalidError for one that is not modelled."""
        for event in self._world.scenario.events:
            if event.kind not in KINDS or (event.kind, event.role) == (Kind.PAUSE, "controller"):
                raise InvalidError(
                    f"The event '{_label(event)}' cannot be simulated: remove it, or use 'raylog lab run'."
                )
            self._world.spawn(self._schedule(event))
        if self._world.scenario.spot_losses_per_node_hour:
            self._world.spawn(self._lose_spot_nodes())

    async def _lose_spot_nodes(self) -> None:
        """Draw the same numbers whatever the cluster's size, so that runs with different policies share their luck."""
        world, scenario, rng = self._world, self._world.scenario, self._world.rng("spot")
        hazard = scenario.spot_losses_per_node_hour * _SPOT_DRAW_S / 3600
        while True:
            await world.clock.sleep(_SPOT_DRAW_S)
            position = rng.expovariate(hazard)
            workers = self._workers() if position < len(self._cloud.hosts) else []
            while position < len(workers):
                host = workers[int(position)]
                if len(self.marks) < MARKS_MAX:
                    self.marks.append(Mark(world.at_s, f"spot loss in zone {host.node.zone}"))
                world.spawn(self._cloud.remove([host], scenario.spot_notice_s, replaces=self._is_fixed_size))
                position = int(position) + 1 + self._rng.expovariate(hazard)

    def _workers(self) -> list[Host]:
        return [host for host in self._cloud.hosts.values() if not (host.node.is_head or host.node.is_draining)]

    async def _schedule(self, event: Event) -> None:
        await self._world.until(event.at_s)
        position = len(self.marks)
        self.marks.append(Mark(event.at_s, _label(event)))
        try:
            await self._inject(event)
        except InvalidError as error:
            self.marks[position] = Mark(event.at_s, f"{_label(event)} (skipped: {error})")

    async def _inject(self, event: Event) -> None:
        world, cloud = self._world, self._cloud
        match event.kind, event.role:
            case Kind.ADD, _:
                if event.node in cloud.hosts or event.zone in cloud.lost_zones:
                    raise InvalidError("the node exists, or its zone is lost")
                await cloud.add(event.node, event.zone)
            case Kind.SLOW_BUCKET, _:
                world.bucket.extra_s += event.extra_ms / 1000
                await world.spend(event.for_s)
                world.bucket.extra_s -= event.extra_ms / 1000
            case Kind.GCS_AWAY, _:
                world.ray_returns_at_s = max(world.ray_returns_at_s, world.at_s + event.for_s)
            case Kind.DRAIN, _:
                for host in self._targets(event):
                    await world.retry(methodcaller("drain_node", host.node.name))
            case _, "controller":
                self._kill_controller()
            case _, "leader":
                await self._stop_leader(event)
            case _, "gateway":
                await self._stop_gateway(event)
            case Kind.PAUSE | Kind.SLOW_NODE, _:
                for host in self._targets(event):
                    world.spawn(self._slow(host, math.inf if event.kind is Kind.PAUSE else event.factor, event.for_s))
            case Kind.KILL, _ if event.zone and not (event.node or event.share):
                await self._lose_zone(event.zone, event.for_s)
            case _:
                if not (hosts := [host for host in self._targets(event) if not host.node.is_head]):
                    raise InvalidError("the head cannot be lost")
                notice_s = event.notice_s if event.kind is Kind.PREEMPT else 0
                await cloud.remove(hosts, notice_s, replaces=self._is_fixed_size and not event.node)

    def _targets(self, event: Event) -> Sequence[Host]:
        if event.node:
            hosts = [host for name, host in self._cloud.hosts.items() if name == event.node]
        else:
            candidates = self._cloud.hosts.values() if event.role else self._workers()
            hosts = [host for host in candidates if self._cloud.is_used(host) and event.zone in ("", host.node.zone)]
        if not hosts:
            raise InvalidError("no such node is running")
        return self._rng.sample(hosts, max(1, round(len(hosts) * event.share))) if event.share else hosts

    async def _hold(self, seconds: float) -> None:
        """Wait between a change and its reversal, and make both take effect."""
        self._world.has_changed = True
        await self._world.spend(seconds)
        self._world.has_changed = True

    async def _lose_zone(self, zone: str, seconds: float) -> None:
        cloud = self._cloud
        cloud.lost_zones.append(zone)
        hosts = [host for host in cloud.hosts.values() if host.node.zone == zone and not host.node.is_head]
        self._world.spawn(cloud.remove(hosts, replaces=self._is_fixed_size))
        if seconds:
            await self._hold(seconds)
            cloud.lost_zones.remove(zone)

    async def _stop_leader(self, event: Event) -> None:
        hosts = self._targets(event)
        if not (processes := [one for one in self._leaders.processes.values() if one.host in hosts]):
            raise InvalidError("the node runs no leader process")
        process = self._rng.choice(processes)
        if event.kind is Kind.KILL:
            self._leaders.restart(process)
        else:
            process.pauses += 1
            await self._hold(event.for_s)
            process.pauses -= 1

    async def _stop_gateway(self, event: Event) -> None:
        host = self._rng.choice(self._targets(event))
        host.stopped_gateways += 1
        await self._hold(event.for_s if event.kind is Kind.PAUSE else self._world.scenario.process_start_s)
        host.stopped_gateways -= 1

    async def _slow(self, host: Host, factor: float, seconds: float) -> None:
        host.slowdowns.append(factor)
        if factor == math.inf and seconds > _RAYLET_SILENCE_S and not host.node.is_head:
            await self._hold(_RAYLET_SILENCE_S)
            seconds -= _RAYLET_SILENCE_S
            host.is_reachable = False
            self._world.spawn(self._cloud.publish())
        await self._hold(seconds)
        host.slowdowns.remove(factor)
        if host.speed and not host.is_reachable:
            host.is_reachable = True
            await self._cloud.publish()


def _label(event: Event) -> str:
    return event.label or " ".join(filter(None, (event.kind.value, event.role, event.node or event.zone)))
