"""``raylog consume``: prints records to standard output, using a kcat-style format string or one JSON object per line.

Without a consumer group, the options determine the start offsets and nothing is committed. With a group, an offset is
committed only after its record has been printed.
"""

import re
import sys
from collections.abc import Callable, Iterable
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Annotated, cast

import typer

from raylog.cli.options import TIME_HELP, on_cluster, seconds_option, time_of
from raylog.cli.output import note, visible
from raylog.client.cluster import Cluster, check_partition, is_transient_error, or_raise
from raylog.client.decoding import Decoded, Part, RecordDecoder
from raylog.client.offsets import begin_and_end, check_offset, list_offsets
from raylog.client.record_json import content_fields, encode_line
from raylog.model.errors import InvalidError, RaylogError
from raylog.model.runtime.clock import SystemClock

if TYPE_CHECKING:
    import confluent_kafka
    from confluent_kafka import Consumer, TopicPartition

    from raylog.client.groupless_consumer import FetchedMessage, GrouplessConsumer

    type Message = confluent_kafka.Message | FetchedMessage


ConsumeTimeout = Annotated[
    float,
    seconds_option(
        help="How many seconds to wait for each lookup, such as of the topic's partitions and offsets, before the "
        "command fails. This does not limit the wait for records: see --idle."
    ),
]
DEFAULT_FORMAT = r"%s\n"
_TOKEN = re.compile(r"(%.?|\\[ntr0\\])", re.DOTALL)
_ESCAPES = {r"\n": b"\n", r"\t": b"\t", r"\r": b"\r", r"\0": b"\0", "\\\\": b"\\", "%%": b"%"}
_FIELDS: dict[str, Callable[[Message], bytes]] = {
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
    r"%s value, %k key, %t topic, %p partition, %o offset, %T timestamp in ms, %h headers, %S and %K value and key "
    r"lengths, %% a percent sign; \n, \t, \0 as usual."
)
_LATEST = 2**63 - 1
_NAMED_OFFSETS = {"earliest": 0, "latest": _LATEST}
_POLL_S = 0.1
_POLL_RECORDS = 1000


class RecordFormat:
    """A parsed format string: a sequence of literal bytes and record fields."""

    def __init__(self, text: str, decoder: RecordDecoder | None = None, *, for_terminal: bool = False) -> None:
        """With ``for_terminal``, control and direction characters in a record are rendered as escapes."""
        fields = dict(_FIELDS)
        if decoder is not None:
            fields |= {"%k": partial(_readable, decoder, "key"), "%s": partial(_readable, decoder, "value")}
        if for_terminal:
            fields = {sign: partial(_escaped, field) for sign, field in fields.items()}
        self._parts: list[bytes | Callable[[Message], bytes]] = []
        for part in filter(None, _TOKEN.split(text)):
            known = fields.get(part) or _ESCAPES.get(part)
            if known is None and part.startswith("%"):
                raise InvalidError(f"The format '{text}' has the unknown placeholder '{part}'. Use {FORMAT_HELP}")
            self._parts.append(known or part.encode())

    def render(self, message: Message) -> bytes:
        return b"".join(part if isinstance(part, bytes) else part(message) for part in self._parts)


def _decoded(decoder: RecordDecoder, part: Part, message: Message) -> Decoded | None:
    return decoder.decode(part, message.key() if part == "key" else message.value(), _headers(message))


def _readable(decoder: RecordDecoder, part: Part, message: Message) -> bytes:
    found = _decoded(decoder, part, message)
    return _FIELDS["%k" if part == "key" else "%s"](message) if found is None else found.json.encode()


def _escaped(field: Callable[[Message], bytes], message: Message) -> bytes:
    return visible(field(message).decode(errors="backslashreplace"), keep="\n\t").encode()


def _length(content: bytes | None) -> bytes:
    return str(-1 if content is None else len(content)).encode()


def json_line(message: Message, decoder: RecordDecoder | None = None) -> bytes:
    place = {
        "topic": message.topic(),
        "partition": message.partition(),
        "offset": message.offset(),
        "timestamp": message.timestamp()[1],
    }
    return encode_line(place | content_fields(message.key(), message.value(), _headers(message), decoder)) + b"\n"


def _headers(message: Message) -> list[tuple[str, bytes | None]]:
    return cast("list[tuple[str, bytes | None]]", message.headers() or [])


def _offset(text: str) -> int:
    """Parse ``--offset``. The named positions become offsets that each partition clamps to its start or end."""
    try:
        return _NAMED_OFFSETS[text] if text in _NAMED_OFFSETS else int(re.sub(r"\.0+$", "", text))
    except ValueError:
        raise typer.BadParameter(
            f"'{text}' is not an offset: write a whole number, earliest or latest, or use --start for a time."
        ) from None


@on_cluster(10, timeout_option=ConsumeTimeout, any_kafka=True)
def consume(
    cluster: Cluster,
    topic: Annotated[str, typer.Argument(metavar="TOPIC", help="The topic to read.")],
    group: Annotated[
        str | None,
        typer.Option(
            "--group",
            "-g",
            metavar="GROUP",
            help="Join this consumer group, resume from its committed offsets, and commit the offsets of printed "
            "records. By default, no group is joined, nothing is committed, and READ on the topic is enough. This "
            "option cannot be combined with --offset, --start, --partition or --exit.",
        ),
    ] = None,
    from_beginning: Annotated[
        bool,
        typer.Option(
            "--from-beginning",
            help="Start at each partition's earliest offset, instead of printing only new records. With --group, "
            "committed offsets take precedence.",
        ),
    ] = False,
    offset: Annotated[
        int | None,
        typer.Option(
            parser=_offset,
            metavar="N",
            help="Start at this offset in each partition, or at 'earliest' or 'latest'. A negative value counts back "
            "from the end: -10 starts 10 offsets before it. An offset beyond the end of every selected partition is "
            "refused.",
        ),
    ] = None,
    start: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="Start at each partition's first record whose timestamp is at or after this time, or else at its end. "
            f"{TIME_HELP}",
        ),
    ] = None,
    partition: Annotated[
        list[int] | None,
        typer.Option(
            "--partition",
            "-p",
            min=0,
            metavar="N",
            help="Read only this partition. Repeatable. By default, all partitions are read.",
        ),
    ] = None,
    max_records: Annotated[
        int | None,
        typer.Option(
            "--max",
            "-n",
            min=1,
            metavar="N",
            help="Exit after printing this many records in total. By default, there is no limit.",
        ),
    ] = None,
    exit_at_end: Annotated[
        bool,
        typer.Option(
            "--exit",
            "-e",
            help="Exit at the end offsets that the partitions had when the command started, instead of waiting for "
            "new records. Reading starts at the beginning, unless --offset or --start is given. Not allowed with "
            "--group.",
        ),
    ] = False,
    idle: Annotated[
        float | None,
        seconds_option(
            help="Exit if no record arrives for this many seconds. By default, the command waits indefinitely.",
        ),
    ] = None,
    read_committed: Annotated[
        bool | None,
        typer.Option(
            "--read-committed/--read-uncommitted",
            help="Skip the records of aborted transactions, and read no further than a partition's first open "
            "transaction. --read-uncommitted prints the records of both.",
            show_default="the client property isolation.level, or else --read-committed",
        ),
    ] = None,
    output_format: Annotated[
        str,
        typer.Option(
            "--format", metavar="FORMAT", help=f"The template with which each record is printed: {FORMAT_HELP}"
        ),
    ] = DEFAULT_FORMAT,
    decode: Annotated[
        bool | None,
        typer.Option(
            "--decode/--no-decode",
            help="Print Avro, Protobuf and JSON Schema records as JSON, using the cluster's schema registry. "
            "--no-decode prints the stored bytes instead.",
            show_default="decode only if the output is a terminal or --json is given",
        ),
    ] = None,
    json: Annotated[
        bool,
        typer.Option(
            "--json",
            help="Print each record as one line of JSON, with its topic, partition, offset, timestamp, key, value and "
            "headers. --format is then ignored.",
        ),
    ] = False,
) -> None:
    """Print a topic's committed records as they arrive.

    By default, starts at the end of each partition and runs until Ctrl-C. On a terminal, control and direction
    characters in records appear as escapes. A pipe or a file receives them unchanged.
    """
    if group is not None and (offset is not None or partition or exit_at_end):
        raise InvalidError(
            "--group cannot be combined with --offset, --partition or --exit: the group determines partitions and "
            "offsets."
        )
    if from_beginning and offset is not None:
        raise InvalidError("--from-beginning and --offset are mutually exclusive: choose one.")
    if start is not None and (group is not None or from_beginning or offset is not None):
        raise InvalidError("--start cannot be combined with --group, --from-beginning or --offset: choose one.")
    from_beginning = from_beginning or (exit_at_end and offset is None and start is None)
    start_ms = None if start is None else time_of(start, "--start")
    if start_ms is not None and start_ms > SystemClock().wall_ms():
        note("Warning: --start is in the future, so reading probably starts at the end. Check its date and time zone.")
    if json and output_format != DEFAULT_FORMAT:
        note("--format has no effect with --json.")
    decoder = None
    if decode or (decode is None and (json or sys.stdout.isatty())):  # by default, a pipe gets the exact bytes
        decoder = RecordDecoder(cluster, topic, on_failure=or_raise if decode else _note_undecoded)
    if json:
        render: Callable[[Message], bytes] = partial(json_line, decoder=decoder)
    else:
        render = RecordFormat(output_format, decoder, for_terminal=sys.stdout.isatty()).render
    level = _isolation_level(cluster, read_committed)
    cluster = replace(cluster, properties={**cluster.properties, "isolation.level": level})
    with ExitStack() as stack, suppress(KeyboardInterrupt):  # Ctrl-C is the normal way to stop a consumer.
        # A temporary copy of the cluster disconnects its admin client before consuming starts.
        numbers = replace(cluster).metadata(topic).topics[topic].partitions
        if group is not None:
            member = stack.enter_context(closing(_librdkafka_consumer(cluster, group, level, from_beginning)))
            reading = ConsumeSession(cluster, member, topic, member=member, decoder=decoder)
            with cluster.errors():
                member.subscribe([topic], on_assign=reading.assigned)
        else:
            for number in partition or ():
                check_partition(topic, number, numbers)
            consumer = stack.enter_context(closing(_groupless(cluster, topic, level, from_beginning)))
            reading = ConsumeSession(cluster, consumer, topic, member=None, decoder=decoder)
            reading.assign(sorted(set(partition or numbers)), 0 if from_beginning else offset, start_ms, exit_at_end)
        reading.run(render, max_records, idle)


def _isolation_level(cluster: Cluster, read_committed: bool | None) -> str:
    if read_committed is None:
        return cluster.properties.get("isolation.level", "read_committed").lower()
    return "read_committed" if read_committed else "read_uncommitted"


def _groupless(cluster: Cluster, topic: str, level: str, from_beginning: bool) -> Consumer | GrouplessConsumer:
    from raylog.client.groupless_consumer import GrouplessConsumer

    if cluster.client.needs_librdkafka:
        return _librdkafka_consumer(cluster, None, level, from_beginning)
    return GrouplessConsumer(
        cluster, topic, read_committed=level != "read_uncommitted", resets_to_earliest=from_beginning
    )


def _librdkafka_consumer(cluster: Cluster, group: str | None, level: str, from_beginning: bool) -> Consumer:
    return cluster.consumer(
        {
            # librdkafka requires a group id. The placeholder is never used to join or commit.
            "group.id": group or cluster.properties.get("group.id", "raylog-cli-none"),
            "auto.offset.reset": "earliest" if from_beginning else "latest",
            "enable.auto.offset.store": False,
            "enable.auto.commit": group is not None and cluster.properties.get("enable.auto.commit", True),
            "isolation.level": level,
            "enable.partition.eof": True,
            "allow.auto.create.topics": False,
        }
    )


def _note_undecoded(error: RaylogError) -> None:
    note(f"Records are not decoded. {error}")


class ConsumeSession:
    """The state and poll loop of one ``raylog consume`` invocation."""

    def __init__(
        self,
        cluster: Cluster,
        consumer: Consumer | GrouplessConsumer,
        topic: str,
        *,
        member: Consumer | None,
        decoder: RecordDecoder | None = None,
    ) -> None:
        self._decoder = decoder
        self._cluster = cluster
        self._consumer = consumer
        self._topic = topic
        self._member = member
        """The consumer, if it is a member of a group."""
        self._clock = SystemClock()
        # While a member waits for its first assignment it is not idle.
        self._idle_since = None if member is not None else self._clock.monotonic()
        self._ends: dict[int, int] | None = None
        """With --exit: the end offsets of the partitions that have not been read to their end yet."""

    def assign(self, numbers: Iterable[int], offset: int | None, start_ms: int | None, exit_at_end: bool) -> None:
        """Start each partition at ``offset``, at the time ``start_ms``, or by default at its end."""
        from confluent_kafka import TopicPartition

        ends = {}
        places = []
        # Use a temporary copy of the cluster, so that its admin client disconnects before consuming starts.
        cluster = replace(self._cluster)
        bounds = begin_and_end(cluster, [(self._topic, number) for number in numbers])
        at_time = {} if start_ms is None else list_offsets(cluster, bounds, start_ms)
        if offset is not None and offset != _LATEST:
            check_offset(offset, bounds, time_option="--start")
        for (_, number), (begin, end) in bounds.items():
            if offset is not None:
                start = min(max(offset if offset >= 0 else end + offset, begin), end)
            elif (start := at_time.get((self._topic, number), -1)) < 0:
                start = end
            if start < end:
                ends[number] = end
            places.append(TopicPartition(self._topic, number, start))
        if exit_at_end:
            self._ends = ends
            places = [place for place in places if place.partition in ends]
        with self._cluster.errors():
            self._consumer.assign(places)

    def assigned(self, _consumer: Consumer, _partitions: list[TopicPartition]) -> None:
        """Start the idle timer when the group assigns partitions."""
        self._idle_since = self._clock.monotonic()

    def run(self, render: Callable[[Message], bytes], max_records: int | None, idle_s: float | None) -> None:
        left = max_records
        while left != 0 and self._ends != {}:
            with self._cluster.errors():
                wanted = _POLL_RECORDS if left is None else min(left, _POLL_RECORDS)
                batch: Iterable[Message] = self._consumer.consume(wanted, _POLL_S)
            if self._decoder is not None:
                self._decoder.expect_new_schemas()
            following: dict[int, int] = {}
            for message in filter(self._is_record, batch):
                sys.stdout.buffer.write(render(message))
                number, offset = message.partition() or 0, message.offset() or 0
                following[number] = offset + 1
                if left is not None:
                    left -= 1
            if following:
                self._idle_since = self._clock.monotonic()
                sys.stdout.buffer.flush()
                self._store(following)
            elif idle_s is not None and self._idle_s() >= idle_s:
                note(f"No record has arrived for {idle_s:g} s.")
                return

    def _idle_s(self) -> float:
        return 0.0 if self._idle_since is None else self._clock.monotonic() - self._idle_since

    def _is_record(self, message: Message) -> bool:
        """Return whether a polled message is a record to print. Raises RaylogError for a fatal consumer error.

        With ``--exit``, this also marks a partition as finished at the end offset that it had when the command started,
        and returns False for later records.
        """
        from confluent_kafka import KafkaError

        error, number, offset = message.error(), message.partition() or 0, message.offset() or 0
        if error is None:
            if self._ends is None:
                return True
            end = self._ends.get(number, -1)
            if offset + 1 >= end:
                self._ends.pop(number, None)
            return offset < end  # A newer record may follow a final transaction marker or gap.
        if error.code() == KafkaError._PARTITION_EOF:
            if self._ends is not None and offset < self._ends.pop(number, offset):
                note(
                    f"Partition {number} was read only up to offset {offset}, because a transaction is still open: "
                    "try again when it has ended, or add --read-uncommitted."
                )
            return False
        if error.code() in (KafkaError._ALL_BROKERS_DOWN, KafkaError._TRANSPORT) or is_transient_error(error):
            return False  # librdkafka retries automatically.
        raise self._cluster.translate_error(error, f"Topic '{self._topic}'")

    def _store(self, following: dict[int, int]) -> None:
        from confluent_kafka import TopicPartition

        if self._member is not None:
            with self._cluster.errors():
                self._member.store_offsets(offsets=[TopicPartition(self._topic, *at) for at in following.items()])
