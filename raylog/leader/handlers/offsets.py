"""Handles OffsetCommit, TxnOffsetCommit and OffsetFetch.

Between gateways and leaders, a topic's name field holds ``<topic id>:<name>``. The listener has split the two for the
coordinator (``raylog.protocol.internal.requests``), and these handlers combine them again in the response.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.coordination.effects import Place
from raylog.coordination.internal import group_partition
from raylog.leader.context import LeaderContext
from raylog.leader.handlers.coordinators import (
    ask_coordinator,
    ask_coordinators,
    coordinator_response,
    count_errors,
    handles_internal,
    respond_encoded,
)
from raylog.leader.requests.call import Call
from raylog.leader.write.transaction_verifier import Writer
from raylog.model.routing import GroupsTopic
from raylog.protocol.commit_codec import LEADER_VERSION, encode_success
from raylog.protocol.gather import GatherBuffer
from raylog.protocol.internal.coordination import qualified
from raylog.protocol.internal.versions import Api
from raylog.protocol.refusals import item_type, refused
from raylog.protocol.wire import response_schema
from raylog.protocol.writer import Written, entity_writer

_FIRST_VERSION_WITH_ABORTABLE: Final = 4
_FIRST_VERSION_THAT_ADDS: Final = 5
"""The first TxnOffsetCommit version that implicitly adds the offsets partition to the transaction (KIP-890)."""
_VERIFICATION_S_MAX: Final = 10.0
_STEP_PARTITIONS: Final = 1_000


@handles_internal(Api.OFFSET_COMMIT)
async def offset_commit(leader: LeaderContext, call: Call) -> Payload | None:
    response = await coordinator_response(leader, call)
    names = []
    for topic in response.topics:
        names.append(qualified(topic.name, topic.topic_id))
        for part in topic.partitions:
            if part.error_code:
                return _with_names(count_errors(leader, call, response))  # type: ignore[no-any-return]
    respond_encoded(call, encode_success(LEADER_VERSION, response.topics, names))
    return None


@handles_internal(Api.TXN_OFFSET_COMMIT)
async def txn_offset_commit(leader: LeaderContext, call: Call) -> Payload:
    """Commit a group's offsets in a transaction. First verify that the group's ``__consumer_offsets`` partition has
    been added to that transaction."""
    error = await _verify(leader, call)
    if error is ErrorCode.none:
        return _with_names(await ask_coordinator(leader, call))  # type: ignore[no-any-return]
    leader.environment.metrics.error(call.head.api_key, error.name)
    return _with_names(refused(call.request.body, error))  # type: ignore[no-any-return]


@handles_internal(Api.OFFSET_FETCH)
async def offset_fetch(leader: LeaderContext, call: Call) -> Payload:
    response: Any = await ask_coordinators(leader, call)
    groups = [replace(each, topics=await _encode_topics(leader, call, each.topics)) for each in response.groups]
    return replace(response, groups=tuple(groups))  # type: ignore[no-any-return]


async def _encode_topics(leader: LeaderContext, call: Call, topics: Iterable[Any]) -> tuple[Written, ...]:
    """Encode the topics of an OffsetFetch response in steps, between which the leader serves other requests."""
    schema: Any = response_schema(call.head.api_key, call.head.api_version)
    write = entity_writer(item_type(item_type(schema, "groups"), "topics"))
    encoded, since_pause = [], 0
    for topic in topics:
        if since_pause >= _STEP_PARTITIONS:
            await leader.environment.clock.sleep(0)
            since_pause = 0
        buffer = GatherBuffer()
        write(buffer, _with_name(topic))
        encoded.append(Written(bytes(buffer.small), b"", b""))
        since_pause += len(topic.partitions)
    return tuple(encoded)


def _with_names(answered: Any) -> Any:
    return replace(answered, topics=tuple(map(_with_name, answered.topics)))


def _with_name(topic: Any) -> Any:
    return replace(topic, name=qualified(topic.name, topic.topic_id))


async def _verify(leader: LeaderContext, call: Call) -> ErrorCode:
    request, client = call.request.body, call.request.client
    place = Place(GroupsTopic, group_partition(request.group_id, client.partition_count))
    adds = client.api_version >= _FIRST_VERSION_THAT_ADDS
    writer = Writer(request.transactional_id, request.producer_id, request.producer_epoch, adds)
    code = (await leader.write.transaction_verifier.verify(writer, (place,), timeout_s=_VERIFICATION_S_MAX))[place]
    if code is ErrorCode.transaction_abortable and client.api_version < _FIRST_VERSION_WITH_ABORTABLE:
        return ErrorCode.invalid_txn_state
    return ErrorCode.invalid_producer_epoch if code is ErrorCode.producer_fenced else code
