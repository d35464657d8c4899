"""The services and limits that a Fetch uses."""

from raylog.gateway.fetch.alarms import Alarms
from raylog.gateway.fetch.feed import Feeds
from raylog.gateway.fetch.feed_sources import FeedSources
from raylog.gateway.fetch.plan_cache import PlanCache
from raylog.gateway.fetch.share_sessions import ShareCursors
from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.leaders import Leaders
from raylog.gateway.leaders.router import Router
from raylog.gateway.outages import Outages
from raylog.gateway.zone_cache.peers import ZonePeers
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import RoleLogger
from raylog.protocol.wire import RequestHead
from raylog.storage.reads.block_cache import BlockCache


class FetchServices:
    """The caches and services that all fetches of a gateway share."""

    def __init__(
        self,
        leaders: Leaders,
        block_cache: BlockCache,
        *,
        peers: ZonePeers,
        outages: Outages,
        store_url: str,
        limits: GatewayLimits,
        wait_ms_max: int,
        clock: Clock,
        rng: Random,
        log: RoleLogger,
    ) -> None:
        self.leaders = leaders
        self.block_cache = block_cache
        self.outages = outages
        self.limits = limits
        self.wait_ms_max = wait_ms_max
        self.clock = clock
        self.rng = rng
        self.log = log
        # For local files, the operating system already does read-ahead.
        ahead_bytes = 0 if block_cache.has_files else block_cache.read_ahead_bytes_max
        self.plan_cache = PlanCache(clock, plan_s_max=limits.plan_s_max, ahead_bytes=ahead_bytes)
        self.shared = ShareCursors(limits.share_sessions_max)
        self.response_budget = Budget(limits.fetch_total_bytes_max)
        """The memory budget for records being read from the bucket, and for responses that clients have not read
        yet."""
        self.feeds = Feeds(FeedSources(leaders, peers, store_url, limits), limits, rng)
        self.alarms = Alarms()
        self.subscribed_partitions = 0
        self._last_number = 0

    def next_number(self) -> int:
        """Return a number that identifies a new subscription."""
        self._last_number += 1
        return self._last_number


class FetchContext:
    """The context of one Fetch request: its header and limits, and the gateway's services."""

    def __init__(self, services: FetchServices, head: RequestHead, bytes_max: int, read_committed: bool) -> None:
        self.services = services
        self.head = head
        self.version: int = head.api_version
        self.client_id: str = head.client_id or ""
        self.bytes_max = bytes_max
        """The maximum size of the records in the response. Only the first batch may exceed it."""
        self.read_committed = read_committed
        self.reader = 0
        """The number of the subscription that serves the fetch."""

    @property
    def router(self) -> Router:
        return self.services.leaders.router

    @property
    def is_memory_exhausted(self) -> bool:
        """Whether the memory budget for responses is exhausted, as when clients do not read their responses."""
        return self.services.response_budget.is_over
