"""The API of the records page: browsing, searching, downloading and producing a topic's records.

The modules that decode records use a lot of memory, so they are imported on first use.
"""

import base64
import binascii
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from confluent_kafka import KafkaError, KafkaException, Message

from raylog.client.cluster import Cluster, check_partition
from raylog.client.decoding import Part
from raylog.client.offsets import begin_and_end, list_offsets
from raylog.client.schemas import SchemasTopic
from raylog.console.field_filter import parse_filter
from raylog.console.registry import ApiRequest, Page, handles
from raylog.model.errors import InvalidError
from raylog.registry.settings import without_alias

if TYPE_CHECKING:
    from raylog.console.record_reader import Bounds, Looked, Row, TopicReader, Wanted

PAGE = Page(name="records", title="Records", order=30)

_RECORDS_MAX: Final = 500
_WHOLE_BYTES: Final = 1 << 30
_ANY: Final = -1
_PARTITIONERS: Final = ("murmur2_random", "consistent_random")
"""librdkafka's names for the console's default partitioner, which hashes keys as Java clients do, and for its own."""


@handles("GET", "/records/{topic}")
def records(request: ApiRequest) -> Iterator[Any]:
    """Stream one page of the topic's records that match the search, as they are found.

    The ``text`` parameter is the text to find, and ``where`` is a filter on fields, headers and offsets.

    To get the next page, the browser passes the previous page's cursor in the ``at`` parameter.

    The first page starts with an ``end`` cursor, which holds the current end offsets. To get only records produced
    since then, the browser passes that cursor in the ``after`` parameter.
    """
    from raylog.console.record_reader import SHORT_BYTES
    from raylog.console.row_decoder import RowDecoder

    reader = _reader(request)
    decoder = RowDecoder(request.cluster, request.names["topic"], reader, SHORT_BYTES)
    for part in _search(request, reader):
        _add_transaction_states(reader, part["records"])
        if any(row["encoded"] for row in part["records"]):
            # Decoding can be slow, so send each row as soon as it is ready.
            yield from (part | {"records": [decoder.decode(row)]} for row in part["records"])
        else:
            yield part | {"records": [decoder.decode(row) for row in part["records"]]}


@handles("GET", "/records/{topic}/lines")
def lines(request: ApiRequest) -> Iterator[Any]:
    """Stream one page of a search's results for a download, as complete records in ``lines`` of JSON. The parameters
    and the ``next`` cursor are those of ``records``."""
    from raylog.console.record_lines import RecordLines

    reader = _reader(request)
    formatter = RecordLines(request.cluster, request.names["topic"], reader)
    for part in _search(request, reader):
        _add_transaction_states(reader, part["records"])
        yield from ({"lines": chunk} for chunk in formatter.chunks_of(part["records"]))
        yield {"lines": [], "next": part.get("next")}


def _search(request: ApiRequest, reader: TopicReader) -> Iterator[dict[str, Any]]:
    from raylog.console.record_reader import Wanted, scan
    from raylog.console.search_decoder import SearchDecoder, TopicSchemas

    wanted = Wanted(
        text=request.query.get("text", ""),
        conditions=parse_filter(request.query.get("where", "")),
        since_ms=request.number("since", 0) or None,
        is_newest_first=request.query.get("order", "newest") == "newest",
        count=request.number("count", 50, least=1, most=_RECORDS_MAX),
        keeps_encoded=True,
    )
    topic = request.names["topic"]
    schemas = TopicSchemas(request.cluster, topic)
    read: Callable[[Bounds], Iterator[Looked]]
    if wanted.is_search and request.bucket is not None:
        from raylog.console.deep_search import DeepSearch

        read = DeepSearch(reader, request.bucket, topic, wanted, schemas).read
    else:
        read = partial(scan, reader, wanted=wanted, decoder=SearchDecoder(schemas.find) if wanted.is_search else None)
    for part in _pages(request, reader, read, wanted):
        yield part | {"schema_error": schemas.error} if schemas.error else part


def _pages(
    request: ApiRequest, reader: TopicReader, read: Callable[[Bounds], Iterator[Looked]], wanted: Wanted
) -> Iterator[dict[str, Any]]:
    from raylog.console.record_reader import decode_cursor, encode_cursor, pages

    selected = _bounds(request, reader.partitions)
    if at := request.query.get("at"):
        rest = {
            number: (max(begin, selected[number][0]), min(end, selected[number][1]))
            for number, (begin, end) in decode_cursor(at).items()
            if number in selected
        }
        yield from pages(read, rest, wanted, reader.skip_gaps)
        return
    after = decode_cursor(request.query["after"]) if request.query.get("after") else {}
    bounds = {number: (max(begin, *after.get(number, (0,))), end) for number, (begin, end) in selected.items()}
    end = encode_cursor({number: (end, end) for number, (_, end) in bounds.items()})
    yield {"read": 0, "total": 0, "records": [], "end": end}
    yield from pages(read, bounds, wanted, reader.skip_gaps)


def _add_transaction_states(reader: TopicReader, rows: list[Row]) -> None:
    from raylog.console.transaction_states import transaction_states

    by_place = {(row["partition"], row["offset"]): row for row in rows if row["transaction"]}
    for place, state in transaction_states(reader, by_place.keys()).items():
        by_place[place]["transaction"] = state


@handles("POST", "/records/{topic}/transactions")
def transactions(request: ApiRequest) -> Any:
    """Return the current state of the transaction of each of the ``records``, which are [partition, offset] pairs.

    This changes nothing, but the list is too long for a URL.
    """
    from raylog.console.transaction_states import transaction_states

    places = request.places("records")
    if len(places) > _RECORDS_MAX:
        raise InvalidError(f"'records' may list at most {_RECORDS_MAX} records.")
    reader = _reader(request)
    for partition, _ in places:
        check_partition(request.names["topic"], partition, reader.partitions)
    states = transaction_states(reader, places)
    return [states[place] for place in places]


@handles("GET", "/records/{topic}/subjects")
def subjects(request: ApiRequest) -> Any:
    """Return the subjects to choose from when producing, and the topic's own subjects for keys and values, if any."""
    with SchemasTopic(request.cluster).open_state() as state:
        names = {name for name, own in state.subjects.items() if not all(each.is_deleted for each in own.values())}
        own = {
            part: state.in_any_context(without_alias(state, f"{request.names['topic']}-{part}"))
            for part in ("key", "value")
        }
    return {"subjects": sorted(names), **{part: name if name in names else None for part, name in own.items()}}


@handles("GET", "/records/{topic}/subject")
def subject(request: ApiRequest) -> Any:
    """Describe the schema with which the ``subject`` would encode a ``part``, which is the key or the value."""
    from raylog.console.schema_encoder import SubjectEncoder

    part: Part = "key" if request.query.get("part") == "key" else "value"
    encoder = SubjectEncoder(request.cluster, request.names["topic"], part, request.query.get("subject", ""))
    return {"type": encoder.version.schema.type, "version": encoder.version.number, "messages": encoder.message_names()}


@handles("GET", "/records/{topic}/partitions")
def partitions(request: ApiRequest) -> Any:
    """Return the topic's partition numbers. Unlike the topic's description, they need only a consumer's permissions."""
    return sorted(_reader(request).partitions)


@handles("GET", "/records/{topic}/partitioners")
def partitioners(request: ApiRequest) -> Any:
    """Return the partitioner that applies by default, which ``-X partitioner`` can set, and those to choose from."""
    return {"default": request.cluster.properties.get("partitioner", _PARTITIONERS[0]), "choices": _PARTITIONERS}


@handles("GET", "/records/{topic}/{partition}/{offset}")
def record(request: ApiRequest) -> Any:
    """Return one record in full."""
    from raylog.console.record_reader import row_of
    from raylog.console.row_decoder import RowDecoder

    try:
        partition, offset = int(request.names["partition"]), int(request.names["offset"])
    except ValueError:
        raise InvalidError("The partition and offset must be integers.") from None
    reader = _reader(request)
    check_partition(request.names["topic"], partition, reader.partitions)
    if found := reader.read_one(partition, offset):
        decoder = RowDecoder(request.cluster, request.names["topic"], reader, _WHOLE_BYTES)
        row = row_of(found, _WHOLE_BYTES, headers_max=len(found.record.headers), keeps_encoded=True)
        _add_transaction_states(reader, [row])
        return decoder.decode(row)
    raise InvalidError(f"There is no record at offset {offset} of partition {partition}: it may have been deleted.")


@handles("POST", "/records/{topic}")
def write(request: ApiRequest) -> Any:
    """Produce a record, and return its partition and offset. Without a ``partition``, the ``partitioner`` or the
    console's default chooses one."""
    topic, partition = request.names["topic"], request.body.get("partition")
    numbers = request.cluster.metadata(topic).topics[topic].partitions
    if partition is None:
        partition = _ANY
    if not isinstance(partition, int):
        raise InvalidError(f"{partition!r} is not a partition: specify a whole number without quotes, or omit it.")
    if partition != _ANY:
        check_partition(topic, partition, numbers)
    headers = request.body.get("headers") or []
    if not isinstance(headers, list) or not all(isinstance(pair, list) and len(pair) == 2 for pair in headers):
        raise InvalidError("'headers' must be a list of [name, value] pairs.")
    key, value = _content(request, "key"), _content(request, "value")
    deliveries: list[tuple[Any, Message]] = []
    producer = _with_partitioner(request).producer(
        {
            "enable.idempotence": True,
            "message.timeout.ms": int(request.cluster.timeout_s * 1000),
            "partitioner": _PARTITIONERS[0],
        }
    )
    with request.cluster.errors(f"Topic '{topic}'"):
        producer.produce(
            topic,
            key=key,
            value=value,
            headers=[(str(name), _bytes(value)) for name, value in headers],
            partition=partition,
            on_delivery=lambda error, message: deliveries.append((error, message)),
        )
        producer.flush(request.cluster.timeout_s + 5)
    if not deliveries:
        raise request.cluster.unavailable_error()
    ((error, message),) = deliveries
    if error is not None and error.code() == KafkaError.INVALID_RECORD and key is None:
        raise InvalidError(f"The topic '{topic}' rejected the record. A compacted topic needs a key: enter one.")
    if error is not None:
        raise request.cluster.translate_error(error, f"Topic '{topic}'") from KafkaException(error)
    return {"partition": message.partition(), "offset": message.offset()}


def _with_partitioner(request: ApiRequest) -> Cluster:
    """Return the user's client with the request's ``partitioner``, which overrides the console's own properties."""
    chosen = request.body.get("partitioner")
    if chosen is None:
        return request.cluster
    if chosen not in _PARTITIONERS:
        raise InvalidError(f"Unknown partitioner '{chosen}': use {' or '.join(_PARTITIONERS)}.")
    return replace(request.cluster, properties={**request.cluster.properties, "partitioner": chosen})


def _content(request: ApiRequest, part: Part) -> bytes | None:
    """Return the key or value to produce. An object with a ``subject``, ``json`` text and optionally a Protobuf
    ``message`` type is encoded with that subject's latest schema."""
    given = request.body.get(part)
    if not isinstance(given, dict) or "subject" not in given:
        return _bytes(given)
    from raylog.console.schema_encoder import SubjectEncoder

    subject, text, message = given["subject"], given.get("json"), given.get("message") or ""
    if not (isinstance(subject, str) and isinstance(text, str) and isinstance(message, str)):
        raise InvalidError(f"The {part}'s 'subject', 'json' and 'message' must be strings.")
    return SubjectEncoder(request.cluster, request.names["topic"], part, subject).encode(text, message)


def _bytes(value: object) -> bytes | None:
    """Convert a JSON value to bytes: encode a string as UTF-8, or decode ``{"base64": ...}``. Null becomes None."""
    if value is None:
        return None
    if isinstance(value, dict):
        try:
            return base64.b64decode(str(value.get("base64", "")), validate=True)
        except binascii.Error:
            raise InvalidError("The content is not valid base64.") from None
    return str(value).encode()


def _reader(request: ApiRequest) -> TopicReader:
    from raylog.console.record_reader import TopicReader

    topic = request.names["topic"]
    return TopicReader(request.cluster, request.cluster.metadata(topic), topic)


def _bounds(request: ApiRequest, numbers: Collection[int]) -> Bounds:
    """Return the offset ranges selected by the query's ``partition``, ``offset`` and ``since`` filters."""

    topic = request.names["topic"]
    only = request.number("partition", _ANY, least=_ANY)
    if only != _ANY:
        check_partition(topic, only, numbers)
    places = [(topic, number) for number in numbers if only in (_ANY, number)]
    found = begin_and_end(request.cluster, places)
    since_ms, offset = request.number("since", 0), request.number("offset", 0)
    if since_ms:
        first = list_offsets(request.cluster, places, since_ms)
        found = {place: (first[place] if first[place] >= 0 else end, end) for place, (_, end) in found.items()}
    return {number: (max(begin, offset), end) for (_, number), (begin, end) in found.items()}
