"""ListOffsets (key 2), versions 1-11: by timestamp, earliest, latest, max timestamp (KIP-734), tiers (KIP-405,
KIP-1005, KIP-1023).

As an internal extension, leaders can ask each other for the first record at or after an offset (``first_from``).
"""

import asyncio
from contextlib import suppress
from typing import Final

from raylog.leader.context import LeaderContext
from raylog.leader.read.offset_lookups import OffsetLookups
from raylog.leader.requests.call import Call
from raylog.leader.requests.registry import handles
from raylog.model.runtime.clock import yielding
from raylog.protocol.kafka.records import ListOffsetsResponse
from raylog.protocol.list_offsets_codec import LIST_OFFSETS_KEY, OffsetQueries, in_steps

_TIMEOUT_SHARE: Final = 0.8
"""Searches stop after this share of the request's timeout, so that the finished ones reach the client in time. Its
retry then needs only the others."""


@handles(LIST_OFFSETS_KEY, 1, 11)
async def list_offsets(leader: LeaderContext, call: Call) -> ListOffsetsResponse:
    queries: OffsetQueries = call.request
    clock = leader.environment.clock
    deadline_s = clock.monotonic() + _TIMEOUT_SHARE * queries.timeout_ms / 1000
    lookups = OffsetLookups(queries, leader.partitions, leader.environment.metrics)
    async for step in yielding(in_steps(queries.topics, queries.codec.query_bytes), clock):
        lookups.add(step)
    if lookups.searches:
        with suppress(TimeoutError):
            async with asyncio.timeout(deadline_s - clock.monotonic()):
                await leader.read.searcher.run(lookups.searches)
        async for search in yielding(lookups.searches, clock):
            lookups.finish(search)
    return lookups.response()
