"""Builds and coordinates a leader's components for links.

``Links`` tracks which partitions are linked and reports their progress to the controller, every few seconds and
immediately after a change that the controller is waiting for.
"""

import asyncio
from collections import defaultdict
from collections.abc import Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from raylog.leader.coordinators.leader_coordinators import LeaderCoordinators
from raylog.leader.environment import Environment
from raylog.leader.links.copier import Copier
from raylog.leader.links.failback.group_offsets import GroupOffsetSync
from raylog.leader.links.failback.record_sync import RecordSync
from raylog.leader.links.groups.group_sync import GroupSync
from raylog.leader.links.groups.groups import LinkedGroups
from raylog.leader.links.holds import Holds
from raylog.leader.links.linked import LinkedPartition
from raylog.leader.links.primary_copier import OpenPrimary, PrimaryCopier
from raylog.leader.links.produce import LinkedProduce
from raylog.leader.links.transactions import CoordinatedTransactions, LinkedTransactions
from raylog.leader.partitions.hosted import HostedPartition, HostedPartitions
from raylog.leader.peers import Peers
from raylog.leader.read.batch_reader import BatchReader
from raylog.leader.sources import Sources, changed_topics
from raylog.leader.write.write_path import WritePath
from raylog.model.admin import LeaderAssignments
from raylog.model.controller_calls import ControllerClient
from raylog.model.errors import RetryError
from raylog.model.ids import LogEpoch, TopicPartition
from raylog.model.links import LINK, Copied
from raylog.model.routing import GroupsTopic
from raylog.model.standby import PRIMARY_LINK, Stage

_Copies = tuple[str, bool]
"""A link name and a direction of replication: from the source (False) or back to it (True)."""


class Links:
    def __init__(
        self,
        environment: Environment,
        controller: ControllerClient,
        partitions: HostedPartitions,
        write: WritePath,
        sources: Sources,
        log_epoch: LogEpoch,
        *,
        coordinators: LeaderCoordinators,
        peers: Peers,
        reader: BatchReader,
        open_primary: OpenPrimary | None,
    ) -> None:
        self._environment = environment
        self._controller = controller
        self._hosted = partitions
        self._log_epoch = log_epoch
        self._report_due = asyncio.Event()
        """Triggers an immediate report when a partition becomes ready or is newly linked."""
        self._has_lag_series = False
        self.sources = sources
        self.partitions: dict[TopicPartition, LinkedPartition] = {}
        self.transactions = LinkedTransactions(peers)
        self._copier = Copier(environment, sources, write)
        self._record_sync = RecordSync(environment, sources, reader)
        self._holds = Holds(environment, sources, peers, on_ready=self._report_due.set)
        self.produce = LinkedProduce(environment, sources, write, self.transactions, self._holds)
        self.groups = LinkedGroups(environment, controller, coordinators.groups, sources, peers, self.transactions)
        self._primary = PrimaryCopier(environment, write, self.groups, open_primary, self._report_due.set)
        self.coordinated = CoordinatedTransactions(
            sources, coordinators.transactions, environment.clock, decides=self.groups.topics.may_be_linked
        )
        self._offset_sync = GroupOffsetSync(self.groups)
        self._group_sync = GroupSync(self.groups, controller, log_epoch, lambda: self._offset_sync.version)
        partitions.observe(self)

    @property
    def has_work(self) -> bool:
        """Whether this leader replicates partitions or consumer groups, or takes part in a standby's promotion."""
        primary = self.sources.primary
        is_being_promoted = primary is not None and primary.stage is not Stage.FOLLOWING
        return self._replicates() or self._polls_source_groups() or is_being_promoted

    def _replicates(self) -> bool:
        return bool(self.partitions or self._record_sync.partitions)

    def _polls_source_groups(self) -> bool:
        return bool(self.sources.links() and self._hosted.of_topic(GroupsTopic))

    def background(self) -> Iterator[Coroutine[Any, Any, None]]:
        """Yield the background tasks that run for the leader's lifetime."""
        yield self._report()
        yield self._group_sync.run()
        yield self._record_sync.run()
        yield self._offset_sync.run()

    def configure(self, assignments: LeaderAssignments, reconfigured: Iterable[HostedPartition]) -> None:
        """Start, stop or update replication to match the links in the controller's latest ``assignments``. The topic
        settings in those assignments must already have been applied, and have changed for ``reconfigured``."""
        links, before, is_first = assignments.links, self.sources.links(), not self.sources.has_received_links
        has_news = is_first or links != before
        self.sources.configure(links, assignments.version, assignments.next_producer_id)
        self._primary.configure(self.sources.primary)
        if links or self.produce.has_partitions or self._record_sync.partitions:
            topics = changed_topics(before, self.sources.links())
            relinked = (hosted for topic_id in topics for hosted in self._hosted.of_topic(topic_id).values())
            for hosted in self._hosted if is_first else dict.fromkeys((*reconfigured, *relinked)):
                if hosted.is_serving:
                    self._follow(hosted)
            self.produce.retry_waiting()
        if has_news:
            self._group_sync.links_changed()

    def partition_opened(self, hosted: HostedPartition) -> None:
        self._follow(hosted)

    def partition_closed(self, hosted: HostedPartition) -> None:
        linked = self.partitions.pop(hosted.partition, None)
        if linked is not None:
            linked.end()
        self.produce.close(hosted)
        self._record_sync.close(hosted)

    async def finish(self, leaving: Iterable[HostedPartition]) -> None:
        """Before partitions leave this leader, wait briefly for the writes that were forwarded to their source cluster
        to complete."""
        await self.produce.finish(leaving)

    def stop(self) -> None:
        """Stop all copying and forwarding. Idempotent."""
        self.produce.stop()
        self._holds.stop()
        self._copier.stop()
        self._primary.stop()
        self._record_sync.stop()
        self._group_sync.stop()
        self.sources.stop()

    async def close(self) -> None:
        """Wait until all resources are released. Call this after ``stop``."""
        await self._primary.close()

    async def _report(self) -> None:
        """Report replication progress to the controller, until cancelled. Raises FencedError if this leader has been
        replaced."""
        environment = self._environment
        while True:
            with suppress(TimeoutError):
                has_any = self._replicates() or self._has_lag_series
                async with asyncio.timeout(environment.limits.links.report_s if has_any else None):
                    await self._report_due.wait()
            self._report_due.clear()
            now_ms = environment.clock.wall_ms()
            found: defaultdict[_Copies, list[Copied]] = defaultdict(list)
            for linked in self.partitions.values():
                found[linked.link, False].append(linked.report(now_ms))
            for followed in self._record_sync.partitions.values():
                found[followed.link, True].append(followed.report(now_ms))
            self._measure(found)
            if copied := [each for reports in (*found.values(), self._primary.settled()) for each in reports]:
                with suppress(RetryError):  # the next report repeats everything
                    version = self.sources.version
                    await self._controller.report_copied(environment.leader_id, self._log_epoch, version, copied)

    def _measure(self, found: Mapping[_Copies, Sequence[Copied]]) -> None:
        """Update the lag metrics, aggregated into one series per link."""
        metrics, leader = self._environment.metrics, str(self._environment.leader_id)
        link_lags: dict[tuple[str, ...], Sequence[float]] = {}
        source_lags: dict[tuple[str, ...], Sequence[float]] = {}
        for (link, is_followed), reports in found.items():
            behind_records = sum(each.records_behind for each in reports)
            behind_s = max(each.behind_ms for each in reports) / 1000
            if is_followed:
                source_lags[leader, link] = behind_records, behind_s
            else:
                link_lags[leader, link] = behind_records, behind_s, sum(bool(each.fault) for each in reports)
        metrics.link_lags.replace(link_lags)
        metrics.source_lags.replace(source_lags)
        self._has_lag_series = bool(found)

    def _follow(self, hosted: HostedPartition) -> None:
        """Start or stop copying, forwarding and reverse replication for a partition, to match its current link
        state."""
        topic_id, name = hosted.partition.topic_id, hosted.configs.get(LINK)
        hosted.was_returned = any(topic_id in link.returned for link in self.sources.links())
        linked = self.partitions.get(hosted.partition)
        if linked is not None and linked.link != name:
            linked.end()
            del self.partitions[hosted.partition]
            linked = None
        if name is not None and linked is None and self.sources.has_received_links:  # until then, ``name`` may be stale
            linked = self.partitions[hosted.partition] = LinkedPartition(hosted, name)
            (self._primary if name == PRIMARY_LINK else self._copier).add(linked)
            self._report_due.set()
        hold = None
        if name is not None:
            link = self.sources.link(name)
            self.produce.follow(hosted, linked, is_held=link is not None and topic_id in link.held)
        elif hosted.is_followed and (self.sources.is_returning(topic_id) or not self.sources.has_received_links):
            hold = self.produce.keep(hosted)
        else:
            self.produce.release(hosted)
        if self._record_sync.follow(hosted):
            self._report_due.set()
        followed = self._record_sync.partitions.get(hosted.partition)
        if followed is not None and followed.hold is not hold:
            followed.hold, followed.is_ready = hold, False
            if hold is not None:
                self._holds.fail_back(followed, hold)
