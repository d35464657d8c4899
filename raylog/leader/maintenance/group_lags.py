"""Measures the consumer lag of the groups that this leader coordinates, for its metrics.

Each round asks the partitions' leaders for their end offsets, and for their start offsets where a group is behind. It
then asks for the timestamp of the first uncommitted record, but only for the groups that lag most. The cost therefore
depends on the number of partitions, and hardly on the number of groups.

- No request waits for a measurement. If a leader does not respond in time, its last known offsets are used.
- Nothing is measured if the cluster stops idle leaders, because the queries would keep them running.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import groupby, islice
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.schema.list_offsets.v11.request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from kio.schema.types import BrokerId, TopicName
from kio.static.primitive import i8, i32, i64

from raylog.coordination.effects import Place
from raylog.coordination.lags import TopicLag, largest, positions, topic_lags
from raylog.leader.coordinators.group_coordinators import GroupCoordinators
from raylog.leader.environment import Environment
from raylog.leader.peers import Peers
from raylog.model.errors import RetryError, StaleRouteError
from raylog.model.ids import LeaderId
from raylog.model.runtime.clock import yielding
from raylog.model.runtime.tasks import gather
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS
from raylog.partition.list_offsets import EARLIEST, LATEST, first_from
from raylog.partition.outcomes import NO_TIMESTAMP_MS
from raylog.protocol.values import ms

_RESPONSE_S_MAX: Final = 10.0
_QUERIES_PER_REQUEST: Final = 100
"""The most partition entries per request, so that no request blocks an event loop."""
_TIMES_MAX: Final = 1000
"""The most record timestamps to look up per round. Lag in any further partitions is reported in records only."""
_RECENT_TIMES_MAX: Final = 32
"""The most timestamps per group and topic to look up in partitions where the group has committed everything up to the
previous round. Each can cost a GET, and a group that keeps up has a new one in every partition and round."""

_KNOWN_ROUNDS: Final = 20
"""The cached timestamps are discarded after this many rounds."""

Query = tuple[Place, int]
"""A partition and a ListOffsets query: EARLIEST, LATEST, or a result of ``first_from``."""


class GroupLagMeter:
    def __init__(self, environment: Environment, groups: GroupCoordinators, peers: Peers) -> None:
        self._clock = environment.clock
        self._limits = environment.limits.leader
        self._gauges = environment.metrics.group_lags
        self._groups = groups
        self._peers = peers
        self._stops_idle_leaders = False
        self._readable: dict[Place, range] = {}
        """The range of readable offsets in each partition. It omits them if all groups have finished them."""
        self._times_ms: dict[Query, int] = {}
        """The cached timestamps of first uncommitted records. They stay valid until the group advances or the log is
        compacted."""
        self._rounds = 0

    def configure(self, broker_configs: Mapping[str, str]) -> None:
        """Disable lag measurement if the cluster stops idle leaders, and otherwise enable it. Raises InvalidError if
        the broker setting ``raylog.leader.idle.ms`` is invalid."""
        key = BROKER_CONFIGS["raylog.leader.idle.ms"]
        self._stops_idle_leaders = key.parse(broker_configs.get(key.name, key.default or "")) != 0

    async def run(self) -> None:
        """Measure lag periodically, until cancelled."""
        while True:
            await self._clock.sleep(self._limits.group_lag_s)
            await self.measure()

    async def measure(self) -> None:
        groups = [] if self._stops_idle_leaders else self._groups.offsets()
        lowest: dict[Place, int] = {}
        async for at in yielding((at for _, own in groups for at in positions(own)), self._clock):
            lowest[at.place] = min(at.finished, lowest.get(at.place, at.finished))
        before = self._readable
        await self._measure_ranges(lowest)
        lags: list[TopicLag] = []
        count = self._limits.group_lags_max
        found = (lag for group, own in groups for lag in topic_lags(group, positions(own), self._readable))
        async for lag in yielding(found, self._clock):
            lags.append(lag)
            if len(lags) > 10 * count:
                lags = largest(lags, count)
        lags = largest(lags, count)
        await self._measure_times(lags, before)
        now_ms = self._clock.wall_ms()
        self._gauges.replace(
            {(lag.group, lag.topic): (lag.records, self._seconds(lag, now_ms), lag.locked, lag.dead) for lag in lags}
        )

    async def _measure_ranges(self, lowest: Mapping[Place, int]) -> None:
        """Update the readable offsets, given the slowest group's position in each partition."""
        ends = await self._ask((place, LATEST) for place in lowest)
        starts = await self._ask((place, EARLIEST) for (place, _), end in ends.items() if lowest[place] < end.offset)
        readable = {}
        async for place, position in yielding(lowest.items(), self._clock):
            start, end = starts.get((place, EARLIEST)), ends.get((place, LATEST))
            if end is not None and (start is not None or position >= end.offset):
                readable[place] = range((end if start is None else start).offset, end.offset)
            elif place in self._readable:
                readable[place] = self._readable[place]
        self._readable = readable

    async def _measure_times(self, lags: list[TopicLag], before: Mapping[Place, range]) -> None:
        self._rounds += 1
        if self._rounds % _KNOWN_ROUNDS == 0:
            self._times_ms.clear()
        wanted = [*islice((query for lag in lags for query in time_queries(lag, before)), _TIMES_MAX)]
        new = [query for query in dict.fromkeys(wanted) if self._times_ms.get(query, NO_TIMESTAMP_MS) < 0]
        responses = await self._ask(new)
        known = self._times_ms | {query: response.timestamp for query, response in responses.items()}
        self._times_ms = {query: known[query] for query in wanted if query in known}

    def _seconds(self, lag: TopicLag, now_ms: int) -> float:
        """Return a group's lag on one topic in seconds: the age of the oldest record that it has not committed, or 0 if
        it has caught up. Return NaN if it lags but no record's timestamp could be looked up."""
        times = [self._times_ms.get((place, first_from(offset))) for place, offset in lag.behind]
        known = [time_ms for time_ms in times if time_ms is not None]
        if times and not known:
            return float("nan")
        return max([0.0, *((now_ms - time_ms) / 1000 for time_ms in known if time_ms >= 0)])

    async def _ask(self, queries: Iterable[Query]) -> dict[Query, Any]:
        """Send ListOffsets queries to the partitions' leaders, and return the results by query. Queries that fail or
        time out are omitted."""
        by_leader: dict[LeaderId, list[Query]] = {}
        remaining = iter(queries)
        while some := list(islice(remaining, _QUERIES_PER_REQUEST)):
            try:
                leaders = await self._peers.leaders_of(dict.fromkeys(place for place, _ in some))
            except RetryError:
                return {}
            leader_of = {place: leader_id for leader_id, places in leaders.items() for place in places}
            for query in some:
                if (leader_id := leader_of[query[0]]) is not None:
                    by_leader.setdefault(leader_id, []).append(query)
            await self._clock.sleep(0)
        found: dict[Query, Any] = {}
        for responses in await gather(*(self._ask_leader(*each) for each in by_leader.items())):
            found |= responses
        return found

    async def _ask_leader(self, leader_id: LeaderId, queries: list[Query]) -> dict[Query, Any]:
        found: dict[Query, Any] = {}
        for first in range(0, len(queries), _QUERIES_PER_REQUEST):
            some = sorted(queries[first : first + _QUERIES_PER_REQUEST])
            try:
                response = await self._peers.ask(leader_id, _request(some), timeout_s=_RESPONSE_S_MAX)
            except RetryError, StaleRouteError:
                break
            responses = (part for topic in response.topics for part in topic.partitions)
            found |= {q: part for q, part in zip(some, responses, strict=True) if part.error_code is ErrorCode.none}
        return found


def time_queries(lag: TopicLag, before: Mapping[Place, range]) -> Iterator[Query]:
    """Yield the lookups for a lag in seconds. ``before`` has the readable offsets of the previous round."""
    recent = 0
    for place, offset in lag.behind:
        is_recent = place in before and offset >= before[place].stop
        recent += is_recent
        if not is_recent or recent <= _RECENT_TIMES_MAX:
            yield place, first_from(offset)


def _request(queries: Iterable[Query]) -> ListOffsetsRequest:
    """Build a ListOffsets request. ``queries`` must be sorted by topic."""
    return ListOffsetsRequest(
        replica_id=BrokerId(-1),
        isolation_level=i8(0),
        topics=tuple(
            ListOffsetsTopic(
                name=TopicName(topic),
                partitions=tuple(
                    ListOffsetsPartition(
                        partition_index=i32(place.partition), current_leader_epoch=i32(-1), timestamp=i64(spec)
                    )
                    for place, spec in own
                ),
            )
            for topic, own in groupby(queries, key=lambda query: query[0].topic)
        ),
        timeout=ms(int(_RESPONSE_S_MAX * 1000)),
    )
