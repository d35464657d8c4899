"""Models leader processes, which follow their assignments and report their load."""

from asyncio import Task
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import compress, repeat
from typing import Final

import numpy as np

from raylog.controller.ports import LeaderSite
from raylog.lab.model.cloud import Cloud, Host
from raylog.lab.model.demand import Demand
from raylog.lab.model.meters import Meters, ProcessMeter
from raylog.lab.model.scenario import Ids
from raylog.lab.model.world import RETRY_S, World
from raylog.model.admin import Adopted, LeaderAssignments, Released
from raylog.model.errors import RetryError
from raylog.model.ids import LeaderId, LogEpoch, TopicPartition
from raylog.model.load import LoadReport, PartitionLoad
from raylog.model.routing import LeaderEndpoint

_SPARE_START_S: Final = 1.0
"""How long a leader needs to restart in a spare worker."""
_RELEASE_WRITES: Final = 4
"""The bucket requests that a handover waits for in turn."""


@dataclass(slots=True, eq=False)
class Process:
    leader_id: LeaderId
    host: Host
    task: Task[None] = field(init=False)
    is_starting: bool = True
    pauses: int = 0

    @property
    def is_stopped(self) -> bool:
        return bool(self.pauses) or not self.host.speed


class Leaders:
    """Implements the controller's ``LeaderLauncher`` and ``LeaderEnder`` ports."""

    def __init__(self, world: World, cloud: Cloud, demand: Demand, meters: Meters) -> None:
        self._world = world
        self._cloud = cloud
        self._needs_heartbeats = world.scenario.can_hang
        self._partitions_of = demand.partitions_of
        self._meters = meters
        self._epochs: Counter[LeaderId] = Counter()
        self._epoch_bases: Counter[TopicPartition] = Counter()
        self.processes: dict[LeaderId, Process] = {}
        self.moves = 0

    def running(self) -> dict[LeaderId, Host]:
        return {id_: one.host for id_, one in self.processes.items() if not (one.is_starting or one.is_stopped)}

    async def ensure_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        if leader_id not in self.processes:
            self._start(leader_id, site.node, self._world.scenario.process_start_s)

    async def replace_leader(self, leader_id: LeaderId, site: LeaderSite) -> None:
        self._start(leader_id, site.node, _SPARE_START_S)

    async def is_starting(self, leader_id: LeaderId, away: frozenset[str]) -> bool:
        return leader_id in self.processes and self.processes[leader_id].is_starting

    async def end_leader(self, leader_id: LeaderId) -> None:
        self._end(leader_id)

    async def end_idle_leader(self, leader_id: LeaderId, version: int) -> bool:
        return False

    def restart(self, process: Process) -> None:
        self._start(process.leader_id, process.host.node.name, _SPARE_START_S)

    def restart_lost(self) -> None:
        for process in list(self.processes.values()):
            if not (process.host.is_alive and process.host.is_reachable):
                self.restart(process)

    def _end(self, leader_id: LeaderId) -> None:
        if leader_id in self.processes:
            self.processes.pop(leader_id).task.cancel()
            self._world.has_changed = True

    def _start(self, leader_id: LeaderId, node: str, start_s: float) -> None:
        self._end(leader_id)
        host = self._cloud.hosts.get(node)
        process = Process(leader_id, host if host and host.is_reachable else self._emptiest_host())
        process.task = self._world.spawn(self._run(process, start_s))
        self.processes[leader_id] = process

    def _emptiest_host(self) -> Host:
        cloud, counts = self._cloud, Counter(process.host.node.name for process in self.processes.values())
        node = min(
            cloud.nodes(),
            key=lambda one: (
                not cloud.is_used(cloud.hosts[one.name]),
                one.is_draining,
                not one.leaders,
                counts[one.name],
            ),
        )
        return cloud.hosts[node.name]

    async def _run(self, process: Process, start_s: float) -> None:
        world, leader_id, node = self._world, process.leader_id, process.host.node.name
        await world.ray_available()
        await world.spend(start_s)
        await world.bucket.write(1)
        self._epochs[leader_id] += 1
        epoch = LogEpoch(self._epochs[leader_id])
        endpoint = LeaderEndpoint(leader_id=leader_id, log_epoch=epoch, node_id=node, unix_path="", host=node, port=1)
        while True:
            if not process.is_stopped:
                with suppress(RetryError):
                    await self._lead(process, epoch, await world.controller.register_leader(endpoint))
            await world.clock.sleep(RETRY_S)

    async def _lead(self, process: Process, epoch: LogEpoch, news: LeaderAssignments | None) -> None:
        """Poll the controller until the process is paused."""
        process.is_starting, self._world.has_changed = False, True
        leader_id, limits = process.leader_id, self._world.scenario.limits.balance
        meter = ProcessMeter(self._meters.leaders, leader_id, limits.half_life_s)
        watch = self._world.controller.watch_assignment_changes
        led: dict[TopicPartition, int] = {}
        while not process.is_stopped:
            if news is not None:
                version, led = news.version, self._led_after(led, news)
                places = np.fromiter(led.values(), int)
                await self._follow(leader_id, epoch, news)
            elif not self._needs_heartbeats:
                await self._world.pace.next_full_round()
            report = self._report(led, places, meter) if meter.unsampled_s >= limits.report_s / 2 else None
            news = await watch(leader_id, epoch, version, report)

    def _led_after(self, led: dict[TopicPartition, int], news: LeaderAssignments) -> dict[TopicPartition, int]:
        """Return the scenario's partitions that the leader now has, each with its position in arrays."""
        gone = {*news.removed, *news.handing_over}
        kept = {partition: place for partition, place in led.items() if news.is_delta and partition not in gone}
        return kept | {
            one.partition: self._partitions_of[one.topic_name][one.partition.partition]
            for one in news.partitions
            if one.topic_name in self._partitions_of
        }

    async def _follow(self, leader_id: LeaderId, epoch: LogEpoch, news: LeaderAssignments) -> None:
        world, bases = self._world, self._epoch_bases
        if adopted := [one.partition for one in news.partitions if not one.adopted]:
            await world.bucket.write(1)
            bases.update(dict.fromkeys(adopted, 100))
            await world.controller.report_adopted(leader_id, epoch, [Adopted(one, bases[one]) for one in adopted])
        if news.handing_over:
            await world.bucket.write(_RELEASE_WRITES)
            released = [Released(one, bases[one], 1) for one in news.handing_over]
            await world.controller.report_released(leader_id, epoch, released)
            self.moves += len(released)

    def _report(self, led: Iterable[TopicPartition], places: Ids, meter: ProcessMeter) -> LoadReport:
        cpu, demand = meter.sample()
        rates: list[list[float]] = self._meters.partitions.take(places, axis=1).tolist()
        bytes_in, bytes_out, requests, produced = rates
        # This creates millions of values, and is several times as fast as PartitionLoad's constructor.
        loads = map(tuple.__new__, repeat(PartitionLoad), zip(led, bytes_in, bytes_out, requests, strict=True))
        return LoadReport(
            partitions=tuple(compress(loads, requests)),
            cpu=cpu,
            demand=demand,
            uploaded_bytes=sum(produced) - sum(bytes_in),
        )
