"""The requests that several of the lasting clients send."""

from contextlib import suppress
from typing import Any

from kio.schema.errors import ErrorCode

from tests.sim import kafka
from tests.sim.clients import World
from tests.sim.kafka import Api, Client, Gone, Part, part_of
from tests.sim.members import fetch_offsets

INPUT = "lasting-input"
"""The topic whose offsets they commit."""


async def create(client: Client, name: str, partitions: int, wal: str, configs: dict[str, str] | None = None) -> None:
    while True:
        with suppress(Gone):
            error = await kafka.create_topic(client, name, partitions, {"raylog.wal": wal, **(configs or {})})
            if error in (ErrorCode.none, ErrorCode.topic_already_exists):
                return
        await client.rest(0.5)


def commit_fields(api: Api, kind: str, group: str, offset: int) -> dict[str, Any]:
    """Return the fields of an OffsetCommit or TxnOffsetCommit of a consumer that assigns its partition itself."""
    values = {"partition_index": 0, "committed_offset": offset, "committed_metadata": ""}
    partition = part_of(api, f"{kind}RequestPartition", **values)
    topic = part_of(api, f"{kind}RequestTopic", name=INPUT, partitions=(partition,))
    return {"group_id": group, "member_id": "", "group_instance_id": None, "topics": (topic,)}


async def stable_offset(world: World, client: Client) -> int | None:
    """Return the offset of the group that has the client's name, or None if it is currently unavailable."""
    try:
        found = await fetch_offsets(world, client, client.name, [Part(INPUT, 0)])
    except Gone:
        return None
    return None if found is None else found[Part(INPUT, 0)]
