"""Guards of concurrent offset lookups."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from unittest.mock import patch

from raylog.gateway.clients.offset_order import OffsetOrder
from raylog.gateway.fetch.sessions import FetchSessions
from raylog.leader.read import offset_lookups
from raylog.leader.read.offset_searcher import _ByteBudget
from raylog.partition.list_offsets import NO_SUCH_RECORD
from tests.sim.detection.mutation import mutation


@mutation(anomaly="a seek missed its record", directed="seeks")
def an_unfinished_search_is_an_error() -> Iterator[None]:
    """At the deadline, a search reports that there is no record, so its consumer skips to the end."""
    with patch.object(offset_lookups, "_UNFINISHED", NO_SUCH_RECORD):
        yield


@mutation(anomaly="a seek never finished", directed="seeks")
def a_cancelled_search_releases_its_memory() -> Iterator[None]:
    release = _ByteBudget.release

    def release_unless_cancelled(self, reservation) -> None:
        with suppress(RuntimeError):  # a killed process's searches end outside the event loop
            if (task := asyncio.current_task()) is not None and not task.cancelling():
                release(self, reservation)

    with patch.object(_ByteBudget, "release", release_unless_cancelled):
        yield


@mutation(anomaly="the end of .* went back", directed="rising_ends")
def a_lookup_waits_for_earlier_responses() -> Iterator[None]:
    with patch.object(OffsetOrder, "_join_group", lambda *_: 0):
        yield


@mutation(anomaly="the end of .* went back", directed="rising_ends")
def a_lookup_outdates_remembered_offsets() -> Iterator[None]:
    with patch.object(FetchSessions, "outdate", lambda _: None):
        yield
