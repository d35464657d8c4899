"""``raylog produce``: sends the lines of a file or of standard input as records. The producer is idempotent, and the
command waits for all acknowledgements before it exits."""

import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, BinaryIO

import typer

from raylog.cli.options import on_cluster, seconds_option
from raylog.cli.output import bytes_progress, note, print_json
from raylog.cli.records.produce_input import InputFormat, Line, LineError, too_large
from raylog.client.cluster import Cluster, check_partition, no_topic, pairs_of
from raylog.client.controller import explain_refusal
from raylog.doctor.findings import count
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import SystemClock

if TYPE_CHECKING:
    from confluent_kafka import KafkaError, Message, Producer

ProduceTimeout = Annotated[
    float,
    seconds_option(
        help="How many seconds a record may take to be acknowledged, including retries, before the command fails."
    ),
]
_CONNECT_S = 10.0
"""The cluster is considered unavailable if it does not respond within this time."""
_MESSAGE_BYTES_DEFAULT, _MESSAGE_BYTES_MAX = 10**6, 10**9
"""librdkafka's default and upper bound for ``message.max.bytes``."""
_QUEUE_FULL_POLL_S = 0.1
_PROGRESS_EVERY_BYTES = 1 << 20


@on_cluster(60, timeout_option=ProduceTimeout, any_kafka=True)
def produce(
    cluster: Cluster,
    topic: Annotated[str, typer.Argument(metavar="TOPIC", help="The topic to write to.")],
    file: Annotated[
        Path | None,
        typer.Option(
            "--file",
            "-f",
            metavar="FILE",
            help="Read records from this file, one per line unless --whole is given.",
            show_default="standard input",
        ),
    ] = None,
    key: Annotated[
        str | None,
        typer.Option(
            "--key",
            "-k",
            metavar="TEXT",
            help="Give every record this key. Without this option or --key-separator, records have no key.",
        ),
    ] = None,
    key_separator: Annotated[
        str | None,
        typer.Option(
            "--key-separator",
            "-K",
            metavar="TEXT",
            help="Split each line into key and value at the first occurrence of this text, such as ':' or '\\t'. By "
            "default, the whole line is the value.",
        ),
    ] = None,
    header: Annotated[
        list[str] | None,
        typer.Option("--header", "-H", metavar="NAME=VALUE", help="Add this header to every record. Repeatable."),
    ] = None,
    partition: Annotated[
        int | None,
        typer.Option(
            min=0,
            metavar="N",
            help="Write all records to this partition.",
            show_default="chosen by the key's hash, or at random without a key",
        ),
    ] = None,
    whole: Annotated[
        bool, typer.Option("--whole", help="Send the entire input as a single record, instead of one record per line.")
    ] = False,
    compression: Annotated[
        str, typer.Option(metavar="CODEC", help="The compression codec: none, gzip, snappy, lz4 or zstd.")
    ] = "none",
    json: Annotated[
        bool,
        typer.Option(
            "--json",
            help="Print the final summary (topic, records, bytes and seconds) as JSON, for scripts. This does not "
            "affect how the input is read.",
        ),
    ] = False,
) -> None:
    """Produce each line of input as a record, and wait for all acknowledgements.

    The topic must exist, unless the cluster creates topics automatically. With --key-separator, blank lines are
    skipped, and every other line must contain the separator. A --file is checked for this before any record is written.

    Keys are assigned to partitions by their murmur2 hash, as in Java clients and raylog.data. For a topic whose other
    producers use librdkafka's default hash, pass '-X partitioner=consistent_random'.
    """
    input_format = InputFormat(key, key_separator, whole=whole, record_bytes_max=_record_bytes_max(cluster))
    # Each header is parsed separately, because a record may have several with the same name.
    headers = [pair for text in header or () for pair in pairs_of([text], "--header").items()]
    options: dict[str, Any] = {"headers": headers} if headers else {}
    if partition is not None:
        options["partition"] = partition
    timeout = cluster.timeout_s
    cluster = replace(cluster, timeout_s=min(timeout, _CONNECT_S))
    producer = cluster.producer(
        {
            "enable.idempotence": True,
            "compression.type": compression,
            "linger.ms": 20,
            "partitioner": "murmur2_random",
            "message.timeout.ms": int(timeout * 1000),
        }
    )
    clock = SystemClock()
    begun = clock.monotonic()
    sending = ProduceSession(cluster, producer, topic, options)
    sending.check_topic(partition)
    size = file.stat().st_size if file is not None and file.is_file() else None
    with _opened(file) as source, _progress(topic, size) as advance:
        if size is not None:
            input_format.validate(source)
        try:
            for line in input_format.records(source):
                sending.send(line)
                advance(line.size_bytes)
        except LineError as error:
            sending.finish(timeout)
            raise error.after_writing(sending.acknowledged) from None
        sending.finish(timeout)
    seconds = clock.monotonic() - begun
    if sending.blank and not whole:
        note(f"The value of {count(sending.blank, 'record')} is blank.")
    if json:
        return print_json(
            {"topic": topic, "records": sending.acknowledged, "bytes": sending.bytes, "seconds": round(seconds, 3)}
        )
    note(f"Wrote {count(sending.acknowledged, 'record')} ({sending.bytes:,} bytes) to '{topic}' in {seconds:.1f} s.")


class ProduceSession:
    """Sends the records of one ``raylog produce`` invocation, counts acknowledgements, and stops at the first
    failure."""

    def __init__(self, cluster: Cluster, producer: Producer, topic: str, options: dict[str, Any]) -> None:
        """Prepare to send records to ``topic``. ``options`` holds keyword arguments for every ``Producer.produce``
        call, such as ``headers`` and ``partition``."""
        from confluent_kafka import KafkaException

        self._client_error = KafkaException  # imported once, not for each record
        self._cluster = cluster
        self._producer = producer
        self._topic = topic
        self._options = options
        self._failure: KafkaError | None = None
        self.acknowledged = 0
        self.bytes = 0
        self.blank = 0

    def check_topic(self, partition: int | None) -> None:
        """Raise InvalidError if the topic or ``partition`` does not exist. If the topic is missing, first wait briefly
        in case the cluster creates it automatically."""
        from confluent_kafka import KafkaError

        topic = self._described()
        if topic.error is not None:
            if topic.error.code() not in (KafkaError.LEADER_NOT_AVAILABLE, KafkaError.UNKNOWN_TOPIC_OR_PART):
                raise self._cluster.translate_error(topic.error, f"Topic '{self._topic}'")
            if not self._wait_for_auto_creation():
                raise no_topic(self._topic)
        if partition is not None and topic.partitions:
            check_partition(self._topic, partition, topic.partitions)

    def send(self, line: Line) -> None:
        """Queue a record in the producer. Raises LineError if it exceeds the client's size limit. If an earlier record
        has failed, raises that record's error instead."""
        key, value = line.key, line.value
        self._raise_failure()
        while True:
            try:
                self._producer.produce(self._topic, value=value, key=key, on_delivery=self._delivered, **self._options)
                break
            except BufferError:
                # The cluster is slower than the input, so wait for space in the producer's queue.
                self._producer.poll(_QUEUE_FULL_POLL_S)
            except self._client_error as error:
                if error.args[0].code() == error.args[0].MSG_SIZE_TOO_LARGE:
                    raise too_large(line.number) from error
                self._failure = self._failure or error.args[0]
                self._raise_failure()
        self.blank += not value or value.isspace()
        self.bytes += len(value) + len(key or b"")
        self._producer.poll(0)

    def finish(self, timeout_s: float) -> None:
        """Wait for all acknowledgements. Raises the first failure."""
        with self._cluster.errors():
            left = self._producer.flush(timeout_s + 5)
        self._raise_failure()
        if left:
            raise self._cluster.unavailable_error()

    def _wait_for_auto_creation(self) -> bool:
        """Wait briefly for automatic topic creation, and return whether the topic exists."""
        clock = SystemClock()
        give_up = clock.monotonic() + min(5.0, self._cluster.timeout_s)
        while clock.monotonic() < give_up:
            if self._described().error is None:
                return True
            self._producer.poll(_QUEUE_FULL_POLL_S)
        return False

    def _described(self) -> Any:
        with self._cluster.errors():
            return self._producer.list_topics(self._topic, timeout=self._cluster.timeout_s).topics[self._topic]

    def _delivered(self, error: KafkaError | None, _message: Message) -> None:
        if error is None:
            self.acknowledged += 1
        elif self._failure is None:
            self._failure = error

    def _raise_failure(self) -> None:
        if self._failure is not None:
            self._producer.purge()
            sentence = self._cluster.translate_error(self._failure, f"Topic '{self._topic}'")
            note(f"raylog: {self.acknowledged:,} records were acknowledged before the failure.")
            raise explain_refusal(self._cluster, sentence)


def _record_bytes_max(cluster: Cluster) -> int:
    """Return a size above which the producer is certain to reject a record."""
    try:
        return int(cluster.properties.get("message.max.bytes", _MESSAGE_BYTES_DEFAULT))
    except ValueError:  # librdkafka also reads other notations, such as hexadecimal
        return _MESSAGE_BYTES_MAX


def _opened(file: Path | None) -> AbstractContextManager[BinaryIO]:
    try:
        return nullcontext(sys.stdin.buffer) if file is None else file.open("rb")
    except OSError as error:
        raise InvalidError(f"The file {file} cannot be read: {error.strerror}.") from error


@contextmanager
def _progress(topic: str, size: int | None) -> Iterator[Any]:
    """Show how much input has been produced, and yield a function that adds a number of bytes to the display.

    ``size`` is the input's size in bytes, or None for a stream. Nothing is shown if standard error is not a terminal,
    or if the user is typing the input.
    """
    if not sys.stderr.isatty() or (size is None and sys.stdin.isatty()):
        yield lambda _bytes: None
        return
    with bytes_progress(size, f"to {topic}") as show:
        unseen = 0

        def advance(read_bytes: int) -> None:
            nonlocal unseen
            unseen += read_bytes
            if unseen >= _PROGRESS_EVERY_BYTES:
                show(unseen)
                unseen = 0

        yield advance
        show(unseen)
