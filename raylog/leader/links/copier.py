"""Copies this leader's linked partitions from their source clusters.

Each partition is assigned to the fetch loop (``BrokerCopier``) for the source broker that leads it. All loops share one
limit on the bytes in flight.

After a failure, a partition is retried immediately, because its leader in the source may simply have moved. A second
failure is reported as the partition's *fault* until copying resumes, and further attempts back off. Each distinct error
is logged once.
"""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from typing import Final

from kio.schema.errors import ErrorCode

from raylog.leader.environment import Environment
from raylog.leader.links.linked import LinkedPartition
from raylog.leader.links.partition_copy import PartitionCopy
from raylog.leader.links.unexpected import unexpected_as_fault
from raylog.leader.sources import Sources
from raylog.leader.tasks import Tasks
from raylog.leader.write.write_path import WritePath
from raylog.model.errors import CorruptError, InvalidError, RaylogError, RetryError
from raylog.model.links import REPLACED
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.logs import fields
from raylog.model.runtime.tasks import discard_result
from raylog.source.cluster import NOT_LEADER_ERRORS, SourceCluster
from raylog.source.records import EARLIEST, LATEST, Fetched, Fetches, Place, Wanted, list_offsets

_PARTITION_BYTES_MIN: Final = 1024 * 1024
"""The lower bound for a partition's fetch size."""
_REREAD_BYTES: Final = 256 * 1024
"""The fetch size for looking up a transaction's outcome. The first batch is usually enough."""
_PRUNE_INTERVAL_S: Final = 1.0
"""How often a fetch loop drops partitions whose copying has ended."""
_IDLE_S: Final = 0.05
"""The delay after a fetch that returned early without records."""


class CopyRate:
    """Throttles a link to its limit in bytes per second, by delaying the next fetch in proportion to the bytes
    received."""

    __slots__ = ("_free_at_s",)

    def __init__(self) -> None:
        self._free_at_s = 0.0

    def took(self, size_bytes: int, bytes_per_s: int, now_s: float) -> None:
        if bytes_per_s > 0:
            self._free_at_s = max(self._free_at_s, now_s) + size_bytes / bytes_per_s

    @staticmethod
    def response_bytes_max(most_bytes: int, bytes_per_s: int) -> int:
        """Return the fetch size for a link: ``most_bytes``, capped at one second's worth of its rate limit, if it has
        one.

        Smaller fetches mean shorter throttling pauses. These pauses delay producers, because a write that is forwarded
        to the source cluster is acknowledged only after it has been replicated to this cluster.
        """
        return min(most_bytes, bytes_per_s) if bytes_per_s > 0 else most_bytes

    def pause_s(self, now_s: float) -> float:
        """Return how long to wait before the next fetch."""
        return max(0.0, self._free_at_s - now_s)


class BrokerCopier:
    """The fetch loop for the partitions that one source broker leads."""

    def __init__(self, copier: Copier, source: SourceCluster, broker: int) -> None:
        self.source = source
        self._copier = copier
        self._broker = broker
        self._clock = copier.environment.clock
        self._wait_s = copier.environment.limits.links.fetch_wait_s
        self._rate = copier.rates[source.link.name]
        self._fetches = Fetches(source, broker)
        self._rereads = Fetches(source, broker)
        """A separate fetch session for out-of-sequence reads, because the main session may have a request in flight."""
        self._last_response_s = 0.0
        self._copies: dict[Place, PartitionCopy] = {}
        self._without_offset: dict[Place, PartitionCopy] = {}
        """Partitions whose fetch offset must first be looked up in the source."""
        self._pruned_s = 0.0
        self._pause_s = 0.0
        """The delay before the next fetch."""
        self.is_running = True

    def add(self, copy: PartitionCopy) -> None:
        """Include a partition in all further fetches."""
        self._copies[copy.place] = copy
        self._schedule_fetch(copy)

    async def run(self) -> None:
        """Fetch batches from one source broker and append them to the local partitions, until no partition is left.

        A partition that fails leaves this loop, and is retried after its leader in the source has been looked up again.
        """
        write = self._copier.write
        written: asyncio.Future[int] | None = None
        coming: asyncio.Task[tuple[float, list[Fetched]]] | None = None
        try:
            while self._copies:
                try:
                    self._last_response_s, response = await (coming or self._fetch())
                except RaylogError as error:
                    for copy in list(self._copies.values()):
                        copy.reread_last_batch()
                        self._remove(copy, str(error))
                    break
                coming = asyncio.create_task(self._fetch()) if self._schedule_next_fetches(response) else None
                size_bytes = await self._take_all(response)
                self._copier.environment.metrics.copied(self.source.link.name, size_bytes)
                if size_bytes:
                    if written is not None:
                        await written
                    written = write.acks.wait(write.appender.last_lsn, 0)
        finally:
            if coming is not None:
                coming.cancel()
                coming.add_done_callback(discard_result)  # the task will never be awaited
            self.is_running = False

    async def _fetch(self) -> tuple[float, list[Fetched]]:
        """Send one Fetch request to the source broker, after any delay that the link's rate limit requires.

        Returns the monotonic time at which the response arrived, and its per-partition results. Raises RetryError on a
        transient failure, and InvalidError on a permanent one.
        """
        self._prune_ended(self._clock.monotonic())
        pause_s = max(self._pause_s, self._rate.pause_s(self._clock.monotonic()))
        if pause_s:
            await self._clock.sleep(pause_s)
        await self._find_starts()
        began_s, bytes_per_s = self._clock.monotonic(), self.source.link.bytes_per_s
        if not self._copies:
            return began_s, []
        max_bytes = self._rate.response_bytes_max(self._copier.response_bytes_max, bytes_per_s)
        response = await self._fetches.next(max_bytes=max_bytes, wait_s=self._wait_s)
        now_s, size_bytes = self._clock.monotonic(), sum(len(fetched.records) for fetched in response)
        self._rate.took(size_bytes, bytes_per_s, now_s)
        self._pause_s = 0.0 if size_bytes or now_s - began_s >= self._wait_s / 2 else _IDLE_S
        return now_s, response

    def _schedule_next_fetches(self, response: Sequence[Fetched]) -> bool:
        """Set each partition's next fetch offset to the end of its records in ``response``.

        Returns True if the next fetch can start now, while these records are still being appended locally. Returns
        False if there are no records, or if some partition's next offset is known only after the append.
        """
        if not any(fetched.records for fetched in response):
            return False
        for fetched in response:
            copy = self._copies.get(fetched.place)
            if copy is not None:
                wanted = copy.wanted_after(fetched, self._partition_fetch_bytes)
                if wanted is None:
                    return False
                self._fetches.want(wanted)
        return True

    def _prune_ended(self, now_s: float) -> None:
        """Drop partitions whose copying has ended. The scan is rate-limited because there may be thousands of
        partitions."""
        if now_s < self._pruned_s + _PRUNE_INTERVAL_S:
            return
        self._pruned_s = now_s
        for place in [place for place, copy in self._copies.items() if copy.is_over]:
            self._forget(place)

    @property
    def _partition_fetch_bytes(self) -> int:
        """The most bytes to fetch per partition from the source broker: an equal share of the response size limit, but
        at least 1 MiB."""
        return max(_PARTITION_BYTES_MIN, self._copier.response_bytes_max // len(self._copies))

    def _schedule_fetch(self, copy: PartitionCopy) -> None:
        """Include a partition in the next Fetch request to the source broker, or queue an offset lookup if its fetch
        offset is unknown. Does nothing if this fetch loop no longer handles ``copy``."""
        if self._copies.get(copy.place) is not copy:
            return
        if copy.has_start:
            self._fetches.want(copy.wanted(self._partition_fetch_bytes))
        else:
            self._fetches.forget(copy.place)
            self._without_offset[copy.place] = copy

    async def _take_all(self, response: Sequence[Fetched]) -> int:
        size_bytes = 0
        for fetched in response:
            copy = self._copies.get(fetched.place)
            if copy is None:
                continue
            if copy.is_over:
                self._forget(copy.place)
            elif not copy.is_next(fetched):
                continue  # stale: requested before the partition was re-added, or before a batch was rejected
            elif fetched.error_code is ErrorCode.offset_out_of_range:
                copy.reset_fetch_offset()
                self._schedule_fetch(copy)
            elif fetched.error_code is not ErrorCode.none:
                self._refused(copy, fetched.error_code)
            else:
                size_bytes += await self._take(copy, fetched)
        return size_bytes

    async def _take(self, copy: PartitionCopy, fetched: Fetched) -> int:
        try:
            with unexpected_as_fault():
                size_bytes = await copy.take(
                    fetched, lambda: self._last_response_s, partial(self._read_again, copy.place)
                )
        except (CorruptError, InvalidError, RetryError) as error:
            self._remove(copy, str(error))
            return 0
        copy.failures = 0
        copy.linked.fault = ""
        self._schedule_fetch(copy)
        return size_bytes

    async def _read_again(self, place: Place, offset: int) -> Buffer:
        """Fetch a partition's batches at ``offset`` from the source cluster, without disturbing the replication
        position.

        This is used to find out how a transaction ended. Raises RetryError or InvalidError if the fetch fails.
        """
        self._rereads.want(Wanted(place, offset, -1, _REREAD_BYTES))
        try:
            response = await self._rereads.next(max_bytes=_REREAD_BYTES, wait_s=0.0)
        finally:
            self._rereads.forget(place)
        for fetched in response:
            if fetched.place == place and fetched.error_code is ErrorCode.none:
                return fetched.records
        raise RetryError("Cannot fetch the records of an open transaction from the source cluster.")

    async def _find_starts(self) -> None:
        """Look up fetch offsets in the source for the partitions that have none."""
        if not self._without_offset:
            return
        unknown, self._without_offset = self._without_offset, {}
        start_ms = self.source.link.start_ms
        found = [
            await list_offsets(self.source, self._broker, dict.fromkeys(unknown, time_ms))
            for time_ms in (EARLIEST, LATEST, *((start_ms,) if start_ms >= 0 else ()))
        ]
        for place, copy in unknown.items():
            listed = [response.get(place, ErrorCode.unknown_topic_or_partition) for response in found]
            if refusals := [each for each in listed if isinstance(each, ErrorCode)]:
                self._refused(copy, refusals[0])
                continue
            try:
                copy.begin(start_ms, earliest=listed[0], latest=listed[1], at_time=listed[-1])
                self._schedule_fetch(copy)
            except CorruptError as error:
                self._remove(copy, str(error))

    def _refused(self, copy: PartitionCopy, code: ErrorCode) -> None:
        if code in NOT_LEADER_ERRORS or code is ErrorCode.offset_not_available:
            self.source.forget_leaders()
        if code is ErrorCode.not_leader_or_follower:
            copy.failures = min(copy.failures, _LEADERLESS_FAILURES_MAX)
        copy.reread_last_batch()
        self._remove(copy, f"Cannot fetch the partition from the source cluster: {code.name}.")

    def _remove(self, copy: PartitionCopy, reason: str) -> None:
        if self._copies.get(copy.place) is copy:
            self._forget(copy.place)
            self._copier.retry_partition(copy, reason)

    def _forget(self, place: Place) -> None:
        self._fetches.forget(place)
        self._without_offset.pop(place, None)
        self._copies.pop(place, None)


_RESPONSE_BYTES_MIN: Final = 1024 * 1024
_PAUSE_S_MAX: Final = 10.0
_LEADERLESS_FAILURES_MAX: Final = 2
"""Limits the backoff while a partition has no leader in the source. A fetch wakes an idle Raylog leader, which could
stop again during a long pause."""
_NEW_PARTITION_POLL_S: Final = 0.1
"""The longest that a newly added partition waits for its leader lookup while other partitions are backing off."""


class Copier:
    def __init__(self, environment: Environment, sources: Sources, write: WritePath) -> None:
        self.environment = environment
        self._clock = environment.clock
        self._limits = environment.limits.links
        self._sources = sources
        self.write = write
        self._waiting: dict[str, dict[PartitionCopy, None]] = {}
        """By link, the partitions not yet assigned to a fetch loop. One task per link looks up their source leaders."""
        self.rates: defaultdict[str, CopyRate] = defaultdict(CopyRate)
        self._brokers: dict[tuple[str, int], BrokerCopier] = {}
        self._logged: dict[str, PartitionCopy] = {}
        """The errors that have been logged, each with the partition for which it was logged."""
        self._tasks = Tasks(environment.fail)

    def add(self, linked: LinkedPartition) -> None:
        """Start replicating a partition from its link's source cluster in the background. This continues until the
        partition is promoted or leaves this leader."""
        self._place_soon(PartitionCopy(linked, self.write, self._clock))

    def stop(self) -> None:
        """Stop copying. Idempotent."""
        self._tasks.cancel()

    def _place_soon(self, copy: PartitionCopy) -> None:
        link = copy.linked.link
        if link not in self._waiting:
            self._tasks.begin(self._place(link))
        self._waiting.setdefault(link, {})[copy] = None

    async def _place(self, link: str) -> None:
        """Look up the source broker that leads each of the link's unassigned partitions, and add the partition to that
        broker's fetch loop. Retries until all are assigned."""
        while waiting := [copy for copy in self._waiting[link] if not copy.is_over]:
            now_s = self._clock.monotonic()
            due = [copy for copy in waiting if copy.retry_at_s <= now_s]
            if due:
                await self._place_due(link, due)
            else:
                await self._clock.sleep(min(_NEW_PARTITION_POLL_S, min(copy.retry_at_s for copy in waiting) - now_s))
        del self._waiting[link]

    async def _place_due(self, link: str, due: Sequence[PartitionCopy]) -> None:
        try:
            if self._sources.link(link) is None:
                raise RetryError(f"This leader does not know link '{link}'.")
            source = self._sources.cluster(link)
            leaders = await source.leaders({copy.place[0] for copy in due})
        except RaylogError as error:
            for copy in due:
                self._failed(copy, str(error))
            return
        if not all(copy.place in leaders for copy in due):
            source.forget_leaders()  # so that the next attempt looks them up again
        for copy in due:
            broker = leaders.get(copy.place)
            if broker is None and source.is_replaced(copy.place[0]):
                self._failed(copy, REPLACED)
            elif broker is None:
                topic, partition = copy.place
                self._failed(
                    copy, f"Partition {partition} of topic '{topic}' is missing or has no leader in the source cluster."
                )
            else:
                self._waiting[link].pop(copy, None)
                self._copier_of(source, broker).add(copy)

    def _copier_of(self, source: SourceCluster, broker: int) -> BrokerCopier:
        link = source.link.name
        copier = self._brokers.get((link, broker))
        if copier is None or not copier.is_running or copier.source is not source:
            copier = self._brokers[link, broker] = BrokerCopier(self, source, broker)
            self._tasks.begin(copier.run())
        return copier

    @property
    def response_bytes_max(self) -> int:
        """The maximum size of one Fetch response from a source broker.

        The memory budget for replication is divided among the source brokers, and then by three. Up to three responses
        per broker are in memory: one arriving, one being appended and one becoming durable.
        """
        running = sum(copier.is_running for copier in self._brokers.values())
        return max(_RESPONSE_BYTES_MIN, self._limits.copy_bytes_max // (3 * max(1, running)))

    def retry_partition(self, copy: PartitionCopy, reason: str) -> None:
        """Record that a fetch loop failed to copy the partition, and schedule another attempt."""
        self._failed(copy, reason)
        self._place_soon(copy)

    def _failed(self, copy: PartitionCopy, reason: str) -> None:
        copy.failures += 1
        if copy.failures == 1:
            return
        pause_s = min(_PAUSE_S_MAX, self._limits.retry_s * 2 ** min(copy.failures - 2, 10))
        copy.retry_at_s = self._clock.monotonic() + pause_s
        copy.linked.fault = reason
        logged = self._logged.get(reason)
        if logged is None or logged.is_over or logged.linked.fault != reason:
            self._logged = {each: by for each, by in self._logged.items() if by.linked.fault == each and not by.is_over}
            self._logged[reason] = copy
            topic, partition = copy.place
            self.environment.logger.warning(
                "cannot copy a linked partition",
                extra=fields(link=copy.linked.link, topic=topic, partition=partition, error=reason),
            )
