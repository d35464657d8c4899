"""Builds error responses for any request, from the schemas of Kafka's messages.

A response identifies the requested resources in fields with the same names as in the request, and has either one error
code per resource or one at the top level. So an error response copies the identifiers and sets the error codes. All
other fields get the values that Kafka sends: the schema's defaults, and -1 for unknown numbers. Clients rely on these
values. For example, librdkafka treats a response with null records as malformed.
"""

from collections.abc import Iterable, Mapping
from dataclasses import fields, is_dataclass
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from kio.schema.errors import ErrorCode

from raylog.protocol.kafka import request_class, response_class
from raylog.protocol.schema import FieldShape, shapes
from raylog.protocol.values import NO_THROTTLE
from raylog.protocol.wire import response_schema

if TYPE_CHECKING:
    from raylog.protocol.kafka.offsets import OffsetCommitResponse, TxnOffsetCommitResponse


_UNKNOWN: Final[Mapping[str, Any]] = {
    **dict.fromkeys(("base_offset", "committed_offset", "high_watermark", "low_watermark"), -1),
    **dict.fromkeys(("node_id", "port", "producer_epoch"), -1),
    **dict.fromkeys(("active_tasks", "standby_tasks", "warmup_tasks", "partitions_by_user_endpoint")),
    **dict.fromkeys(("entries", "protocol_name")),
}
"""The fields for which Kafka's error responses use a value other than the default."""
_NAMES: Final[Mapping[str, tuple[str, ...]]] = {
    **{
        name: (name,)
        for name in (
            "entity",
            "entity_name",
            "entity_type",
            "group_id",
            "index",
            "key",
            "name",
            "partition",
            "producer_id",
            "resource_name",
            "resource_type",
            "topic",
            "topic_id",
            "transactional_id",
        )
    },
    "partition_index": ("partition_index", "partition"),
    "topic_name": ("topic_name", "name"),
    "user": ("user", "name"),
}
"""The identifying fields of response entities, each with the names that the field can have in requests."""
_NAMED_BY_TEXT: Final = ("name", "group_id", "key", "transactional_id")
"""The response fields that can receive the identifier when a request lists plain strings instead of entities."""
_NAMED_BY_NUMBER: Final = ("partition_index", "partition_id")
"""The response fields that can receive the identifier when a request lists plain numbers."""
_MESSAGES: Final = {
    ErrorCode.topic_authorization_failed: "Topic authorization failed.",
    ErrorCode.group_authorization_failed: "Group authorization failed.",
    ErrorCode.cluster_authorization_failed: "Cluster authorization failed.",
    ErrorCode.transactional_id_authorization_failed: "Transactional Id authorization failed.",
}


class _Field(NamedTuple):
    name: str
    nothing: Any
    items: Any
    """The type of the field's entities if it is a list of them, else None."""
    is_code: bool


def refused(request: Any, code: ErrorCode, message: str | None = None, **others: object) -> Any:
    """Build an error response to any Kafka request. ``code`` is set at the top level if the response has an error code
    there, and otherwise on every requested item, such as each partition. ``others`` overrides top-level fields of the
    response."""
    api_key = request.__api_key__
    is_of_version = not isinstance(request, request_class(api_key))
    response = response_schema(api_key, request.__version__) if is_of_version else response_class(api_key)
    values = _values(response, code, message) | _refusals(response, request, code, message)
    return response(**values | others)


def refusal[R](entity_type: type[R], asked: Any, code: ErrorCode, message: str | None = None) -> R:
    """Build the error entry in a response for one requested item (``asked``), such as a topic or partition. If
    ``message`` is None, the error code's default message is used, if it has one."""
    blank, named, has_lists = _entry_plan(cast(Any, entity_type), code)
    values = blank | _refusals(entity_type, asked, code, message) if has_lists else blank.copy()
    if message is not None and "error_message" in values:
        values["error_message"] = message
    for field in named:
        values[field.name] = _named(field, asked, values[field.name])
    return entity_type(**values)


@cache
def _entry_plan(entity_type: Any, code: ErrorCode) -> tuple[dict[str, Any], tuple[_Field, ...], bool]:
    """Return an error entry's placeholder values, its identifying fields, and whether it has nested entries. A request
    may need 250,000 such entries."""
    own, names = _fields(entity_type), {*_NAMES, *_NAMED_BY_TEXT, *_NAMED_BY_NUMBER}
    named = tuple(field for field in own if field.items is None and field.name in names)
    return _values(entity_type, code), named, bool(_error_lists(entity_type))


@cache
def _error_lists(entity_type: Any) -> tuple[_Field, ...]:
    """Return the array fields that ``_refusals`` fills."""
    has_code = any(field.is_code for field in _fields(entity_type))
    return tuple(each for each in _fields(entity_type) if each.items and (each.name in _NAMES or not has_code))


def _refusals(entity_type: Any, asked: Any, code: ErrorCode, message: str | None) -> dict[str, Any]:
    """Build the per-item errors of an error response, such as one entry for each requested topic or partition.

    ``asked`` is the request or a structure within it, and ``entity_type`` is the corresponding response class. The
    result maps the names of that class's array fields to their entries.

    If ``entity_type`` has an error code of its own, per-item errors are not needed. Only arrays that identify the
    resource, such as a quota's entity, are then filled.
    """
    items = {}
    for field in _error_lists(entity_type):
        parts = getattr(asked, field.name, ()) if field.name in _NAMES else _parts(asked)
        items[field.name] = tuple([refusal(field.items, part, code, message) for part in parts])
    return items


def response_with[R](response: type[R], code: ErrorCode, message: str | None = None, /, **others: object) -> R:
    """Build an instance of the class ``response`` with the given error code and message, if it has fields for them. The
    keyword arguments set other fields, and the remaining fields get default or placeholder values."""
    return response(**{**_values(response, code, message), **others})


def commit_response(request: Any, codes: Iterable[ErrorCode]) -> OffsetCommitResponse | TxnOffsetCommitResponse:
    """Build an OffsetCommit or TxnOffsetCommit response. ``codes`` must be in the order of the request's partitions."""
    response_type, topic_type, partition_type = _commit_types(request.__api_key__)
    left, topics = iter(codes), []
    for topic in request.topics:
        own = [_commit_result(partition_type, part.partition_index, next(left)) for part in topic.partitions]
        topics.append(topic_type(name=topic.name, topic_id=topic.topic_id, partitions=tuple(own)))
    response: OffsetCommitResponse | TxnOffsetCommitResponse = response_type(
        throttle_time=NO_THROTTLE, topics=tuple(topics)
    )
    return response


@cache
def _commit_types(api_key: int) -> tuple[Any, Any, Any]:
    topic_type = item_type(response_class(api_key), "topics")
    return response_class(api_key), topic_type, item_type(topic_type, "partitions")


@lru_cache(maxsize=16_384)
def _commit_result(partition_type: Any, partition: int, code: ErrorCode) -> Any:
    return partition_type(partition_index=partition, error_code=code)


@cache
def item_type(response: Any, field_name: str) -> Any:
    """Return the element type of an array field of a response."""
    return next(field.items for field in _fields(response) if field.name == field_name)


def _values(entity_type: Any, code: ErrorCode, message: str | None = None) -> dict[str, Any]:
    """Return the field values for an error response or one of its entries: the error code and message, and placeholders
    for all other fields. The caller fills in identifiers such as the topic name."""
    values = {field.name: code if field.is_code else field.nothing for field in _fields(entity_type)}
    if "error_message" in values:
        values["error_message"] = _MESSAGES.get(code) if message is None else message
    return values


def _named(field: _Field, asked: Any, otherwise: Any) -> Any:
    if isinstance(asked, str | int):
        names = _NAMED_BY_TEXT if isinstance(asked, str) else _NAMED_BY_NUMBER
        return asked if field.name in names else otherwise
    for name in _NAMES.get(field.name, ()):
        if hasattr(asked, name):
            return getattr(asked, name)
    return otherwise


def _parts(asked: Any) -> tuple[Any, ...]:
    """Return the items nested in one part of a request, such as a topic's partitions, or an empty tuple if there are
    none. The part is assumed to have at most one non-empty array."""
    if not is_dataclass(asked):
        return ()
    tuples = (getattr(asked, field.name) for field in fields(asked))
    return next((found for found in tuples if isinstance(found, tuple) and found), ())


@cache
def _fields(entity_type: Any) -> tuple[_Field, ...]:
    return tuple(
        _Field(shape.name, _nothing(shape), shape.entity if shape.is_array else None, shape.kind == "error_code")
        for shape in shapes(entity_type)
    )


def _nothing(shape: FieldShape) -> Any:
    if shape.name in _UNKNOWN and (_UNKNOWN[shape.name] is not None or shape.is_nullable):
        return _UNKNOWN[shape.name]
    return shape.empty
