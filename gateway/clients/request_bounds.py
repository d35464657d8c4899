"""Bounds the work of a request before it is authorized or handled, so that handlers need no limits of their own.

Decoding bounds a request's entries (``raylog.protocol.guard``), which is enough for an API whose work is proportional
to them. ``_BOUNDS`` lists the other APIs, in which one entry costs a change by the controller, a call to another role
or a large result. A request beyond one of its bounds has no effect, and gets an error for each of its items.

The check depends only on the request, so its result reveals nothing to an unauthorized client.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import fields, replace
from itertools import batched
from typing import Any, Final, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.gateway.clients.answers import encode_for_client
from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.reports import COMMANDS, REPORTS
from raylog.gateway.handlers.offsets import with_errors
from raylog.gateway.registry import Api, CloseConnection, EncodedResponse
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.runtime.clock import yielding
from raylog.protocol.gather import in_memory
from raylog.protocol.kafka.offsets import OffsetFetchRequest
from raylog.protocol.list_offsets_codec import OffsetQueries
from raylog.protocol.refusals import refused
from raylog.protocol.transport.frame_memory import SIZE_BYTES
from raylog.protocol.wire import read_request

_STEP_ITEMS: Final = 500
_Lists = Iterable[tuple[Hashable, Sequence[Hashable]]]
"""Pairs such as a topic and its partitions. A topic may have several."""


class Excess(NamedTuple):
    """The error for a request beyond a limit."""

    code: ErrorCode
    message: str


class _Bound(NamedTuple):
    count: Callable[[Any], int]
    what: str
    """What ``count`` counts, for the error message."""
    limit: str
    """The name of the field in ``GatewayLimits``."""
    code: ErrorCode = ErrorCode.invalid_request


def _length(*names: str) -> Callable[[Any], int]:
    return lambda request: sum(len(getattr(request, name) or ()) for name in names)


def _changes(what: str, *names: str) -> _Bound:
    """Bound the items of a request to the controller, with the code by which Kafka rejects more than 10,000."""
    return _Bound(_length(*names), what, "request_changes_max", ErrorCode.policy_violation)


def _names(field: str, what: str = "groups") -> _Bound:
    return _Bound(_length(field), what, "request_names_max")


def _options(what: str, count: Callable[[Any], int]) -> _Bound:
    return _Bound(count, what, "request_options_max")


def _of_types(what: str, types: Mapping[int, object]) -> _Bound:
    return _options(what, lambda request: sum(each.resource_type in types for each in request.resources))


def _repeats(lists: Callable[[Any], _Lists], code: ErrorCode = ErrorCode.invalid_request) -> _Bound:
    """Bound the duplicates in a request that serves each of them like the first."""

    def count(request: Any) -> int:
        distinct: dict[Hashable, set[Hashable]] = {}
        total = 0
        for key, entries in lists(request):
            distinct.setdefault(key, set()).update(entries)
            total += len(entries)
        return total - sum(map(len, distinct.values()))

    return _Bound(count, "repeated entries", "request_repeats_max", code)


def _indexes(topics: Iterable[Any]) -> _Lists:
    return ((topic.name, topic.partition_indexes) for topic in topics)


def _partitions(request: Any) -> _Lists:
    return ((_key(topic), [part.partition_index for part in topic.partitions]) for topic in request.topics)


def _batches(request: Any) -> _Lists:
    return ((_key(topic), [part.index for part in topic.partition_data]) for topic in request.topic_data)


def _queries(request: OffsetQueries) -> _Lists:
    return ((topic.name, [query[0] for query in request.codec.decode_queries(topic)]) for topic in request.topics)


def _fetched_offsets(request: OffsetFetchRequest) -> _Lists:
    topics = ((group.group_id, topic) for group in request.groups for topic in group.topics or ())
    return (((group, _key(topic)), topic.partition_indexes) for group, topic in topics)


def _key(topic: Any) -> Hashable:
    key: Hashable = getattr(topic, "name", None) or getattr(topic, "topic_name", None)
    return key or getattr(topic, "topic_id", None)


def _batch_count(request: Any) -> int:
    return sum([len(topic.partition_data) for topic in request.topic_data])


def _partition_count(request: Any) -> int:
    return sum([len(topic.partitions) for topic in request.topics])


_GROUP_KEYS: Final = _Bound(
    lambda request: len((request.group_id or "").encode()) * _partition_count(request),
    "bytes in the group id, counted once for each partition",
    "request_keys_bytes_max",
)
_COMMIT: Final = tuple(
    bound._replace(code=ErrorCode.invalid_commit_offset_size) for bound in (_GROUP_KEYS, _repeats(_partitions))
)
_CONFIGS: Final = _Bound(_length("resources"), "resources", "request_resources_max")

_BOUNDS: Final[Mapping[str, tuple[_Bound, ...]]] = {
    "AlterClientQuotas": (_changes("entities", "entries"),),
    "AlterConfigs": (_CONFIGS,),
    "AlterPartitionReassignments": (_Bound(_partition_count, "partitions", "request_resources_max"),),
    "AlterShareGroupOffsets": (_GROUP_KEYS, _repeats(_partitions)),
    "AlterUserScramCredentials": (_changes("credentials", "deletions", "upsertions"),),
    "ConsumerGroupDescribe": (_names("group_ids"),),
    "CreateAcls": (_changes("ACLs", "creations"),),
    "CreatePartitions": (_changes("topics", "topics"),),
    "CreateTopics": (_changes("topics", "topics"),),
    "DeleteAcls": (_changes("filters", "filters"),),
    "DeleteGroups": (_names("groups_names"),),
    "DeleteRecords": (_repeats(_partitions),),
    "DeleteTopics": (_changes("topics", "topics"),),
    "DescribeConfigs": (
        _CONFIGS,
        _repeats(lambda request: ((each.resource_type, (each.resource_name,)) for each in request.resources)),
        _of_types("reports", REPORTS),
    ),
    "DescribeGroups": (_names("groups"),),
    "DescribeProducers": (_repeats(lambda request: _indexes(request.topics)),),
    "DescribeQuorum": (_options("partitions", _partition_count),),
    "DescribeShareGroupOffsets": (_names("groups"),),
    "DescribeTransactions": (_names("transactional_ids", "transactional ids"),),
    "DescribeUserScramCredentials": (_names("users", "users"),),
    "FindCoordinator": (_names("coordinator_keys", "keys"),),
    "IncrementalAlterConfigs": (_CONFIGS, _of_types("commands", COMMANDS)),
    "JoinGroup": (_options("protocols", _length("protocols")),),
    "ListGroups": (_options("filters", _length("states_filter", "types_filter")),),
    "ListOffsets": (_repeats(_queries),),
    "ListTransactions": (_options("state filters", _length("state_filters")),),
    "OffsetCommit": _COMMIT,
    "OffsetFetch": (_names("groups"), _repeats(_fetched_offsets)),
    "Produce": (
        _Bound(_batch_count, "batches", "request_resources_max", ErrorCode.record_list_too_large),
        _repeats(_batches, ErrorCode.record_list_too_large),
    ),
    "ShareAcknowledge": (_GROUP_KEYS,),
    "ShareFetch": (_GROUP_KEYS,),
    "ShareGroupDescribe": (_names("group_ids"),),
    "StreamsGroupDescribe": (_names("group_ids"),),
    "TxnOffsetCommit": _COMMIT,
    "WriteTxnMarkers": (
        _options("markers", _length("markers")),
        _repeats(lambda request: _indexes(topic for marker in request.markers for topic in marker.topics)),
    ),
}


def find_excess(api: Api, request: Any, limits: GatewayLimits) -> Excess | None:
    """Return the error for the first limit that a request exceeds, or None if it is within all of them."""
    for bound in _BOUNDS.get(api.name, ()):
        count, allowed = bound.count(request), getattr(limits, bound.limit)
        if count > allowed:
            message = f"The request has {count} {bound.what}, but the limit gateway.{bound.limit} is {allowed}."
            return Excess(bound.code, message)
    return None


async def refuse_in_steps(api: Api, context: RequestContext, request: Any, excess: Excess) -> EncodedResponse:
    """Build the error response to a request. Other requests are served between the steps."""
    if getattr(request, "acks", None) == 0:
        raise CloseConnection("The request was rejected, and acks=0 has no response to carry the error.")
    if isinstance(request, OffsetQueries):
        request = read_request(context.frame, context.head)
    lists = _lists(request)
    blank = replace(request, **dict.fromkeys(lists, ()))
    response = refused(blank, *excess)
    if not getattr(response, "error_code", None):
        errors: dict[str, list[Any]] = {}
        steps = ({name: step} for name, items in lists.items() for step in batched(items, _STEP_ITEMS, strict=False))
        async for step in yielding(steps, context.services.clock):
            for name, items in _lists(refused(replace(blank, **step), *excess)).items():
                errors.setdefault(name, []).extend(items)
        response = replace(response, **{name: tuple(items) for name, items in errors.items()})
    if isinstance(request, OffsetFetchRequest):
        response = with_errors(context, request, response)
    buffers, codes = encode_for_client(api, context.head, response)
    return EncodedResponse(frame=b"".join(in_memory(buffers))[SIZE_BYTES:], codes=codes)


def _lists(message: Any) -> dict[str, tuple[Any, ...]]:
    values = {field.name: getattr(message, field.name) for field in fields(message)}
    return {name: value for name, value in values.items() if isinstance(value, tuple) and value}
