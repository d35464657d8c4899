"""Recommends changes for a producer whose settings limit its throughput, and estimates the throughput afterwards.

Throughput is the number of requests in flight, times their size, divided by the response time. Clients cap the requests
in flight per broker, at five for idempotent producers. Three things therefore help: larger requests, faster responses,
and virtual broker ids, by which Raylog advertises one broker as several.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

from raylog.model.load import Producer
from raylog.model.settings.client_id import LIBRDKAFKA_PARTITIONS_PER_ID, requested_brokers

LINGER_S: Final = 0.1
"""The linger time in the recommended settings."""
_MIB: Final = 1 << 20
_LARGE_BYTES: Final = 0.5 * _MIB
"""Requests above this size are already close to the default ``max.request.size`` of 1 MiB."""
_LATENCY_S_MAX: Final = 1.0
"""Above this latency, no advice is given. S3 stores a slot within a few tenths of a second, so the cause is a slow
bucket or a busy node, which other checks report."""
_BUCKET_BYTES_PER_S: Final = 40e6
_VOLUME_BYTES_PER_S: Final = 100e6
"""Per-connection rates that model the time a client needs to build and send its requests. They are fitted to the Java
client's results in docs/guides/tuning.md."""
_CLIENT_BYTES_PER_S: Final = 100e6
"""The maximum throughput of one client across all of its connections."""
_VOLUME_S: Final = 0.002
"""The latency of a small request with a file WAL."""
_GAIN_MIN: Final = 1.5
"""The minimum speed-up worth recommending. Smaller gains are within the estimate's error."""
_BROKERS: Final = 12
"""The number of virtual broker ids to recommend. docs/guides/tuning.md has measurements with it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Settings:
    """The producer settings that the doctor recommends for higher throughput, in one client library's own syntax."""

    batches: str
    """The settings that produce 1 MiB batches."""
    compression: str = ""
    requests: str = ""
    """The settings that allow several such batches per request. Empty if unavailable or unnecessary."""
    partitions_per_broker_id: int = 0
    """The partitions that the library needs per virtual broker id, or 0 if virtual ids are not recommended for it."""
    brokers_condition: str = ""
    """Text appended to the advice about ``brokers=N`` if it has a precondition, such as a minimum library version."""


_LIBRDKAFKA: Final = _Settings(
    batches="batch.size=1000000 and linger.ms=100",
    compression="compression.type=lz4",
    partitions_per_broker_id=LIBRDKAFKA_PARTITIONS_PER_ID,
    brokers_condition=" (librdkafka 2.10 or newer)",
)
_OTHERS: Final = _Settings(batches="its batch size to 1 MiB and its linger time to 100 ms")
_BY_SOFTWARE: Final[Mapping[str, _Settings]] = {
    "apache-kafka-java": _Settings(
        batches="batch.size=1048576 and linger.ms=100",
        compression="compression.type=lz4",
        requests="max.request.size=16777216 and buffer.memory=268435456",
        partitions_per_broker_id=1,
    ),
    "librdkafka": _LIBRDKAFKA,
    "confluent-kafka": _LIBRDKAFKA,
    "kgo": _Settings(batches="ProducerBatchMaxBytes(1_000_000) and ProducerLinger(100ms)"),
    "kafka-python": _Settings(batches="batch_size=1000000 and linger_ms=100", compression="compression_type='lz4'"),
    "aiokafka": _Settings(batches="max_batch_size=1000000 and linger_ms=100", compression="compression_type='lz4'"),
    "kafkajs": _Settings(batches="the size of each send() to about 1 MB"),
    "sarama": _Settings(batches="Producer.Flush.Bytes=1048576 and Producer.Flush.Frequency=100ms"),
}
"""The settings for each library, keyed by a prefix of its client software name or its default client id."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Advice:
    text: str
    """What to do, as the beginning of a sentence."""
    bytes_per_s: float
    """The estimated throughput after the change."""

    def __str__(self) -> str:
        # The estimate is good to only one significant digit.
        return f"{self.text}: about {float(f'{self.bytes_per_s / 1e6:.0e}'):g} MB/s"


def library_of(software: str, client_id: str) -> str:
    """Return the name of a producer's client library, or "" if it is not a known one. Some libraries send no name,
    but have a default client id."""
    names = software, client_id
    return next((known for name in names for known in _BY_SOFTWARE if name.startswith(known)), "")


def batch_settings(library: str) -> str:
    """Return the settings that make a library's batches larger, worded to follow "set"."""
    return _BY_SOFTWARE.get(library, _OTHERS).batches


def advice(producer: Producer) -> list[Advice]:
    """Return recommendations that would raise the producer's throughput, with changes to client settings first.

    The list is empty if the producer's settings are not its bottleneck, or if no change would help much.
    """
    if not producer.waiting_s or producer.latency_s > _LATENCY_S_MAX:
        return []
    library = library_of(producer.software, producer.client_id)
    found = list(_client_changes(producer, _BY_SOFTWARE.get(library, _OTHERS)))
    if producer.is_on_bucket:
        on_volume = replace(producer, is_on_bucket=False, latency_s=_VOLUME_S)
        rate = _rate(on_volume, request_bytes=producer.request_bytes)
        found.append(Advice(text="Or write to a topic whose WAL is on a volume", bytes_per_s=rate))
    return [one for one in found if one.bytes_per_s >= _GAIN_MIN * producer.bytes_per_s]


def _client_changes(producer: Producer, words: _Settings) -> Iterator[Advice]:
    """Yield at most one recommendation of client settings that would raise the producer's throughput.

    It may advise larger requests, and ``brokers=N`` in the client id, which allows more requests in flight. The two are
    combined because their gains multiply. ``words`` has the setting names of the producer's client library.
    """
    steps, request_bytes = [], producer.request_bytes
    if request_bytes < _LARGE_BYTES:
        steps.append(f"set {words.batches}")
        if words.compression and not producer.is_compressed:
            steps.append(f"{words.compression} if its records are text")
        request_bytes = _MIB
    elif words.requests and producer.partitions > 1:
        steps.append(f"set {words.requests}")
        request_bytes = min(producer.partitions, 16) * _MIB
    if ids := _virtual_ids(producer, words):
        steps.append(f"append ',brokers={_BROKERS}' to its client.id{words.brokers_condition}")
        producer = replace(producer, connections=ids)
    if text := ", and ".join(steps):
        yield Advice(text=text[0].upper() + text[1:], bytes_per_s=_rate(producer, request_bytes=request_bytes))


def _virtual_ids(producer: Producer, words: _Settings) -> int:
    """Return how many broker ids the producer would write to if it added ``brokers=N`` to its client id.

    That option makes Raylog advertise each broker under several ids, so the client keeps more requests in flight.
    Returns 0 if the producer would gain nothing or already uses the option.
    """
    if not producer.is_on_bucket or not words.partitions_per_broker_id or requested_brokers(producer.client_id):
        return 0
    ids = min(_BROKERS, producer.partitions // words.partitions_per_broker_id)
    return ids if ids >= 2 * producer.connections else 0  # all brokers of a zone get the same number of ids


def _rate(producer: Producer, *, request_bytes: float) -> float:
    """Estimate the producer's throughput in bytes per second with requests of this size."""
    in_flight_bytes = producer.under_way * request_bytes
    per_s = _BUCKET_BYTES_PER_S if producer.is_on_bucket else _VOLUME_BYTES_PER_S
    of_connection = in_flight_bytes / (producer.latency_s + in_flight_bytes / per_s)
    return min(_CLIENT_BYTES_PER_S, producer.connections * of_connection)
