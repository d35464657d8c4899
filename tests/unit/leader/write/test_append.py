"""The append step: whole, or the end of the leader."""

from collections import deque
from dataclasses import replace
from typing import Any

import pytest

from raylog.protocol.internal.connection import RequestFailedError


async def test_what_fails_after_offsets_were_given_ends_the_leader(
    cluster: Any, kit: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = await cluster.lead(kit.assignment(0))
    await client.ask(kit.produce_request({0: kit.batch(b"a")}))

    def full() -> None:
        raise MemoryError

    # The WAL cannot be patched when it is compiled.
    monkeypatch.setattr(cluster.leaders[-1]._parts.flush.flusher, "poke", full)
    client.send(kit.produce_request({0: kit.batch(b"b")}))
    with pytest.raises(MemoryError):
        await cluster.leaders[-1].closed
    await client.gone()


async def test_what_fails_before_that_fails_only_the_request(cluster: Any, kit: Any) -> None:
    client = await cluster.lead(kit.assignment(0))
    other = await cluster.client()
    (hosted,) = cluster.leaders[-1]._parts.partitions
    config, hosted.core.config = hosted.core.config, None
    with pytest.raises(RequestFailedError):
        await client.ask(kit.produce_request({0: kit.batch(b"a")}))
    hosted.core.config = config
    response = await other.ask(kit.produce_request({0: kit.batch(b"a")}))
    assert response.responses[0].partition_responses[0].base_offset == 0


async def test_coordinators_have_room_where_requests_must_wait(cluster: Any, kit: Any) -> None:
    await cluster.controller.assign(kit.assignment(0))
    leader = await cluster.start(leader_limits={"unflushed_bytes_max": 1000, "coordinator_bytes_max": 500})
    appender, log = leader._parts.write.appender, leader._parts.coordinators.log
    buffer, wal = leader._parts.flush.buffer, cluster.wals[-1]
    if wal.can_read_back:
        # Requests wait for the WAL alone.
        buffer.held_bytes = 1 << 30
        assert appender.has_room(1)
        buffer.held_bytes = 0
        for queue_bytes_max in (wal._limits.waiting_bytes_max, 2 * wal._segments.free_bytes):
            wal._limits = replace(wal._limits, waiting_bytes_max=queue_bytes_max)
            wal._queue, wal._queued_bytes = [None], min(queue_bytes_max, wal._segments.free_bytes)
            assert not appender.has_room(1) and log.has_room
            wal._queued_bytes += 501
            assert not log.has_room
        wal._queue, wal._queued_bytes = deque(), 0
    else:
        buffer.held_bytes = 1000
        assert not appender.has_room(1) and log.has_room
        buffer.held_bytes = 1501
        assert not log.has_room
        buffer.held_bytes = 0
