"""Clients that time out quickly, and continue through another gateway.

A request that a gateway has forwarded may take effect at any later time. One that its client abandoned in the socket of
a paused gateway must never take effect, which these clients check.
"""

import asyncio
import itertools
from contextlib import suppress
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.gateway.presence import GRACE_S
from raylog.protocol.values import ms
from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.kafka import Api, Client, Gone, Part, part_of
from tests.sim.lasting.requests import commit_fields, create, stable_offset

_TIMEOUT_S = 3 * GRACE_S


class Unread(Gone):
    """The gateway was paused from before the request until after its connection's close."""


async def _ask(client: Client, api: Api, kind: str, /, **values: Any) -> Any:
    """Send a request to a random gateway. Raises Unread or Gone."""
    client.hang_up()
    connection = await client.connection()
    far: Any = connection._transport.peer
    was_paused, resumptions = far.process.is_paused, far.process.resumptions
    try:
        return await connection.answer(connection.send(api, kind, **values), _TIMEOUT_S)
    except Gone:
        await asyncio.sleep(GRACE_S)
        socket = far.get_extra_info("socket")
        is_still_paused = was_paused and far.process.resumptions == resumptions
        if is_still_paused and socket.has_peer_closed() and socket.silent_s() > GRACE_S:
            raise Unread from None
        raise


class Committer:
    """Commits rising offsets, and reads them back."""

    def __init__(self, world: World, client: Client) -> None:
        self._world = world
        self._client = client

    async def run(self) -> None:
        world, client, unread = self._world, self._client, set()
        for offset in itertools.takewhile(lambda _: not world.is_over, itertools.count()):
            fields = commit_fields(kafka.OFFSET_COMMIT, "OffsetCommit", client.name, offset)
            try:
                await _ask(client, kafka.OFFSET_COMMIT, "OffsetCommit", **fields)
            except Unread:
                unread.add(offset)
            except Gone:
                pass
            await client.rest(0.5)
            if (found := await stable_offset(world, client)) in unread:
                world.odd(f"late request: the abandoned commit of offset {found} took effect")


class Emptier:
    """Deletes all records of a partition without naming an offset, and writes new ones."""

    def __init__(self, world: World, client: Client, wal: str) -> None:
        self._world = world
        self._client = client
        self._wal = wal

    async def run(self) -> None:
        for number in itertools.takewhile(lambda _: not self._world.is_over, itertools.count()):
            await create(self._client, f"emptied-{number}", 1, self._wal)
            with suppress(Gone):
                await self._use(Part(f"emptied-{number}", 0))

    async def _use(self, part: Part) -> None:
        """Use a partition until a deletion has an unknown outcome."""
        world, client, api = self._world, self._client, kafka.DELETE_RECORDS
        partition = part_of(api, "DeleteRecordsPartition", partition_index=0, offset=kafka.LATEST)
        topics = (part_of(api, "DeleteRecordsTopic", name=part.topic, partitions=(partition,)),)
        start = 0
        while not world.is_over:
            connection = await client.connection()
            await connection.answer(kafka.send_batch(connection, part, kafka.batch_of(["kept"], world.clock.wall_ms())))
            await client.rest(1.0)
            if (found := (await kafka.list_offset(client, part, kafka.EARLIEST))[1]) > start:
                world.odd(f"late request: an abandoned deletion moved the start of {part} from {start} to {found}")
                return
            with suppress(Unread):
                response = await _ask(client, api, "DeleteRecords", topics=topics, timeout=ms(3_000))
                result = response.topics[0].partitions[0]
                if result.error_code is not ErrorCode.none:
                    return
                start = result.low_watermark
