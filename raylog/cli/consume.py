"""``raylog consume``: writes records to standard output, alone or as a member of a group. They are written by a format string
like kcat's, or as one JSON object a line.

Without a group nothing is committed, and the options say where each partition is read from. With a group, an offset is committed
only after its record was written out.
"""

import base64
import json
import re
import sys
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, cast

import typer

from raylog.cli.options import Json, Topic, on_cluster
from raylog.cli.output import note
from raylog.client.cluster import Cluster, check_partition, passes_soon
from raylog.client.offsets import begin_and_end
from raylog.model.clock import SystemClock
from raylog.model.errors import InvalidError

if TYPE_CHECKING:
    from confluent_kafka import Consumer, Message, TopicPartition


DEFAULT_FORMAT = r"%s\n"
_TOKEN = re.compile(r"(%.?|\\[ntr0\\])", re.DOTALL)
_ESCAPES = {r"\n": b"\n", r"\t": b"\t", r"\r": b"\r", r"\0": b"\0", "\\\\": b"\\", "%%": b"%"}
_FIELDS: "dict[str, Callable[[Message], bytes]]" = {
    "%s": lambda message: message.value() or b"",
    "%k": lambda message: message.key() or b"",
    "%t": lambda message: (message.topic() or "").encode(),
    "%p": lambda message: str(message.partition()).encode(),
    "%o": lambda message: str(message.offset()).encode(),
    "%T": lambda message: str(message.timestamp()[1]).encode(),
    "%h": lambda message: b",".join(name.encode() + b"=" + (content or b"") for name, content in _headers(message)),
    "%S": lambda message: _length(message.value()),
    "%K": lambda message: _length(message.key()),
}
FORMAT_HELP = (
    r"%s value, %k key, %t topic, %p partition, %o offset, %T timestamp in ms, %h headers, %S and %K lengths, "
    r"%% a percent sign; \n, \t, \0 as usual."
)
_POLL_S = 0.1
_POLL_RECORDS = 1000


class RecordFormat:
    """A parsed format string: literal bytes and fields in turn."""

    def __init__(self, text: str) -> None:
        self._parts: list[bytes | Callable[[Message], bytes]] = []
        for part in filter(None, _TOKEN.split(text)):
            known = _FIELDS.get(part) or _ESCAPES.get(part)
            if known is None and part.startswith("%"):
                raise InvalidError(f"The format '{text}' has '{part}', which means nothing: {FORMAT_HELP}")
            self._parts.append(known or part.encode())

    def render(self, message: "Message") -> bytes:
        return b"".join(part if isinstance(part, bytes) else part(message) for part in self._parts)


def _length(content: bytes | None) -> bytes:
    return str(-1 if content is None else len(content)).encode()


def json_line(message: "Message") -> bytes:
    """Return the record as JSON. Bytes that are not valid UTF-8 go into ``…_base64`` instead."""
    record = {
        "topic": message.topic(),
        "partition": message.partition(),
        "offset": message.offset(),
        "timestamp": message.timestamp()[1],
        **_text_or_base64("key", message.key()),
        **_text_or_base64("value", message.value()),
        "headers": [{"name": name, **_text_or_base64("value", content)} for name, content in _headers(message)],
    }
    return json.dumps(record, ensure_ascii=False).encode() + b"\n"


def _headers(message: "Message") -> list[tuple[str, bytes | None]]:
    return cast("list[tuple[str, bytes | None]]", message.headers() or [])


def _text_or_base64(name: str, content: bytes | None) -> dict[str, str | None]:
    if content is None:
        return {name: None}
    try:
        return {name: content.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(content).decode()}


@on_cluster(10)
def consume(
    cluster: Cluster,
    topic: Topic,
    group: Annotated[
        str | None, typer.Option("--group", "-g", help="Join this group and commit offsets in it.")
    ] = None,
    from_beginning: Annotated[
        bool,
        typer.Option(
            "--from-beginning", help="Start with the first record. In a group, only where nothing is committed yet."
        ),
    ] = False,
    offset: Annotated[
        int | None, typer.Option(help="Start at this offset. -N means the last N records of each partition.")
    ] = None,
    partition: Annotated[
        list[int] | None, typer.Option("--partition", "-p", min=0, help="Only this partition. Repeatable.")
    ] = None,
    max_records: Annotated[int | None, typer.Option("--max", "-n", min=1, help="Stop after this many records.")] = None,
    exit_at_end: Annotated[
        bool, typer.Option("--exit", "-e", help="Stop at the records that were there when the command started.")
    ] = False,
    idle: Annotated[
        float | None, typer.Option(min=0.1, metavar="SECONDS", help="Stop after this time without a record.")
    ] = None,
    read_committed: Annotated[
        bool, typer.Option("--read-committed", help="Leave out aborted and open transactions.")
    ] = False,
    output_format: Annotated[str, typer.Option("--format", help=FORMAT_HELP)] = DEFAULT_FORMAT,
    json: Json = False,
) -> None:
    """Print a topic's records as they arrive, until Ctrl-C or until an option ends it.

    Starts at the end, unless told otherwise.
    """
    if group is not None and (offset is not None or partition or exit_at_end):
        raise InvalidError(
            "A group chooses partitions and offsets by itself: leave out --offset, --partition and --exit."
        )
    if from_beginning and offset is not None:
        raise InvalidError("Records start either --from-beginning or at --offset: choose one.")
    if json and output_format != DEFAULT_FORMAT:
        note("--format has no effect beside --json.")
    render = json_line if json else RecordFormat(output_format).render
    consumer = cluster.consumer(
        {
            # The consumer neither joins a group nor commits, so its name is one that no group has.
            "group.id": group or "raylog-cli-none",
            "auto.offset.reset": "earliest" if from_beginning else "latest",
            "enable.auto.offset.store": False,
            "enable.auto.commit": group is not None,
            "isolation.level": "read_committed" if read_committed else "read_uncommitted",
            "enable.partition.eof": True,
            "allow.auto.create.topics": False,
        }
    )
    try:
        numbers = cluster.metadata(topic, client=consumer).topics[topic].partitions
        reading = Reading(cluster, consumer, topic, is_member=group is not None)
        if group is not None:
            with cluster.errors():
                consumer.subscribe([topic], on_assign=reading.assigned)
        else:
            for number in partition or ():
                check_partition(topic, number, numbers)
            reading.assign(sorted(set(partition or numbers)), from_beginning, offset, exit_at_end)
        reading.run(render, max_records, idle)
    except KeyboardInterrupt:
        pass  # This is how people end a consumer, so it is not an error.
    finally:
        consumer.close()


class Reading:
    """One run of a consumer."""

    def __init__(self, cluster: Cluster, consumer: "Consumer", topic: str, *, is_member: bool) -> None:
        self._cluster = cluster
        self._consumer = consumer
        self._topic = topic
        self._is_member = is_member
        self._clock = SystemClock()
        # While a member waits for its first assignment it is not idle.
        self._last_came = None if is_member else self._clock.monotonic()
        self._ends: dict[int, int] | None = None
        """With --exit: the end offsets of the partitions that have not been read to their end yet."""

    def assign(self, numbers: list[int], from_beginning: bool, offset: int | None, exit_at_end: bool) -> None:
        from confluent_kafka import TopicPartition

        ends = {}
        places = []
        # A copy asks, so that no second client stays connected while records are read.
        bounds = begin_and_end(replace(self._cluster), [(self._topic, number) for number in numbers])
        for (_, number), (begin, end) in bounds.items():
            if from_beginning:
                start = begin
            elif offset is None:
                start = end
            else:
                start = min(max(offset if offset >= 0 else end + offset, begin), end)
            if start < end:
                ends[number] = end
            places.append(TopicPartition(self._topic, number, start))
        if exit_at_end:
            self._ends = ends
            places = [place for place in places if place.partition in ends]
        with self._cluster.errors():
            self._consumer.assign(places)

    def assigned(self, _consumer: "Consumer", _partitions: "list[TopicPartition]") -> None:
        """Note that the group has assigned partitions. From now on the consumer is idle when no records come."""
        self._last_came = self._clock.monotonic()

    def run(self, render: "Callable[[Message], bytes]", max_records: int | None, idle_s: float | None) -> None:
        left = max_records
        while left != 0 and self._ends != {}:
            with self._cluster.errors():
                batch = self._consumer.consume(_POLL_RECORDS if left is None else min(left, _POLL_RECORDS), _POLL_S)
            following: dict[int, int] = {}
            for message in filter(self._is_record, batch):
                sys.stdout.buffer.write(render(message))
                following[message.partition() or 0] = (message.offset() or 0) + 1
                if left is not None:
                    left -= 1
            if following:
                self._last_came = self._clock.monotonic()
                sys.stdout.buffer.flush()
                self._store(following)
            elif idle_s is not None and self._idle_s() >= idle_s:
                note(f"No record has arrived for {idle_s:g} s.")
                return

    def _idle_s(self) -> float:
        return 0.0 if self._last_came is None else self._clock.monotonic() - self._last_came

    def _is_record(self, message: "Message") -> bool:
        """Whether the message is a record to print. An error that ends the run is raised as a sentence."""
        from confluent_kafka import KafkaError

        error, number, offset = message.error(), message.partition() or 0, message.offset() or 0
        if error is None:
            if self._ends is None:
                return True
            end = self._ends.get(number, -1)
            if offset + 1 >= end:
                self._ends.pop(number, None)
            return offset < end  # The partition may have seemed to end at a marker or a gap, with a new record behind.
        if error.code() == KafkaError._PARTITION_EOF:
            if self._ends is not None:
                self._ends.pop(number, None)
            return False
        if error.code() in (KafkaError._ALL_BROKERS_DOWN, KafkaError._TRANSPORT) or passes_soon(error):
            return False  # librdkafka tries again by itself.
        raise self._cluster.sentence(error, f"Topic '{self._topic}'")

    def _store(self, following: dict[int, int]) -> None:
        from confluent_kafka import TopicPartition

        if self._is_member:
            with self._cluster.errors():
                self._consumer.store_offsets(offsets=[TopicPartition(self._topic, *at) for at in following.items()])
