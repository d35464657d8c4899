"""Builds the components that read batches for clients and for the leader itself."""

from raylog.leader.environment import Environment
from raylog.leader.flush.unflushed_reader import UnflushedReader
from raylog.leader.partitions.hosted import HostedPartitions
from raylog.leader.read.batch_reader import BatchReader
from raylog.leader.read.fetch import Fetcher
from raylog.leader.read.offset_searcher import OffsetSearcher
from raylog.leader.read.ownership import Ownership
from raylog.leader.read.recent_slots import RecentSlots
from raylog.leader_log.page_reader import PageReader
from raylog.storage.fenced_log import FencedLog


class ReadPath:
    def __init__(
        self, environment: Environment, log: FencedLog, partitions: HostedPartitions, unflushed: UnflushedReader
    ) -> None:
        self.unflushed = unflushed
        pages = PageReader(environment.store, environment.limits.index.cache_bytes)
        self.batches = BatchReader(environment.store, unflushed, pages)
        self.searcher = OffsetSearcher(self.batches, environment.clock, environment.limits.leader)
        self.recent_slots = RecentSlots(environment.limits.leader.recent_slots_bytes)
        self.fetcher = Fetcher(environment, partitions, unflushed, pages, Ownership(log, environment.fail))
