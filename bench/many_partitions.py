"""``python -m bench.many_partitions``: what a cluster of many partitions costs, on a real ``raylog serve``.

Topics are made one after the other, each is written to in all its partitions, and the server is started again on what it has.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from statistics import median
from typing import Annotated, Final

import typer
from confluent_kafka import Producer

from bench import frame
from bench.clients import Deliveries
from bench.measures import Figure
from bench.raw import asked, connected, produce_everywhere
from bench.servers import RaylogServer, Server, ServerError
from raylog.client.cluster import Cluster
from raylog.client.topics import alter_settings, delete_topics
from raylog.protocol.messages import request_types

_PATIENCE_S: Final = 120.0
_SETTLE_S: Final = 5.0
_ASKED: Final = 5
_ROLES: Final = ("Controller", "Gateway", "Leader")
_SINGLY_MAX: Final = 20_000
"""With more partitions librdkafka takes minutes for a record to each."""


def many_partitions(
    topics: Annotated[int, typer.Option(min=1, help="Topics.")] = 10,
    partitions: Annotated[int, typer.Option(min=1, help="Partitions of each topic.")] = 1_000,
    wal: Annotated[str, typer.Option(help="WAL class: file or object.")] = "file",
) -> frame.Table:
    """Measure a cluster of many partitions: how long things take, and what they cost."""
    names = [f"many-{number}" for number in range(topics)]
    with RaylogServer(name=wal, title=f"{wal} WAL", wal=wal) as server:
        return frame.told(f"{topics} topics of {partitions:,} partitions", _measured(server, names, partitions))


def _measured(server: Server, topics: Sequence[str], partitions: int) -> Iterator[Figure]:
    """All figures, in the order in which they come."""
    cluster = Cluster(bootstrap=server.bootstrap, timeout_s=_PATIENCE_S)

    def create(*names: str) -> None:
        frame.create_topics(server.bootstrap, names, partitions)

    def produce() -> None:
        produce_everywhere(server, dict.fromkeys(topics, partitions))

    yield frame.least("ready without a topic", server.started_in_s)
    yield from _costs(server, "without a topic")
    yield from _step(server, "create the first topic", lambda: create(topics[0]))
    for topic in topics[1:-1]:
        create(topic)
    yield from _step(server, "create the last topic", lambda: create(topics[-1]))
    answers = [_metadata(server) for _ in range(_ASKED)]
    yield frame.least("Metadata of everything", median(elapsed for elapsed, _ in answers) * 1e3, "ms")
    yield frame.least("Metadata of everything, size", answers[0][1] / 1e3, "kB")
    yield from _costs(server, "with all partitions")
    yield from _step(server, "the first record to each partition", produce)
    yield from _step(server, "one more record to each partition", produce)
    if len(topics) * partitions <= _SINGLY_MAX:
        yield from _step(
            server, "the same by a client, in as many requests", lambda: _produce_singly(server, topics, partitions)
        )
    yield from _costs(server, "after producing")
    change = {"retention.ms": "86400000"}
    yield from _step(server, "alter one topic's settings", lambda: alter_settings(cluster, topics[0], change, ()))
    server.restart()
    until_taken = _timed(produce)
    yield frame.least("started again, until each partition has taken a record", server.started_in_s + until_taken)
    yield frame.least("the same: server CPU", server.cpu_seconds())
    yield from _costs(server, "after the restart")
    anew = Cluster(bootstrap=server.bootstrap, timeout_s=_PATIENCE_S)  # the other client has lost its connection
    yield from _step(server, "delete one topic", lambda: delete_topics(anew, topics[:1]))


def _step(server: Server, name: str, work: Callable[[], object]) -> Iterator[Figure]:
    """How long it takes, and the CPU time of the server meanwhile, which means something on a crowded machine as well."""
    used_s = server.cpu_seconds()
    yield frame.least(name, _timed(work))
    yield frame.least(f"{name}: server CPU", server.cpu_seconds() - used_s)


def _costs(server: Server, when: str) -> Iterator[Figure]:
    """What it takes while nobody asks anything of it."""
    time.sleep(_SETTLE_S)
    yield frame.least(f"idle CPU {when}", server.idle_share() * 100, "% of a core")
    yield frame.least(f"memory {when}", server.resident_bytes() / 1e6, "MB")
    for role in _ROLES:
        yield frame.least(f"memory {when}: {role.lower()}", server.resident_bytes_of(role) / 1e6, "MB")


def _produce_singly(server: Server, topics: Sequence[str], partitions: int) -> None:
    """One librdkafka producer sends each partition's record in a request of its own. With many partitions most of the time that
    it takes is the client's."""
    producer, deliveries = Producer({**server.connection, "acks": "all"}), Deliveries()
    for topic in topics:
        for number in range(partitions):
            producer.produce(topic, bytes(100), partition=number, on_delivery=deliveries.report)
            producer.poll(0)
    left = producer.flush(_PATIENCE_S)
    deliveries.check()
    if left:
        raise ServerError(f"{left} partitions took no record within {_PATIENCE_S:.0f} s.")


def _metadata(server: Server) -> tuple[float, int]:
    """Seconds from a Metadata request for all topics to its whole answer, and the answer's bytes."""
    request = request_types(3, 12).MetadataRequest(
        topics=None, allow_auto_topic_creation=False, include_topic_authorized_operations=False
    )
    with connected(server) as connection:
        begun = time.perf_counter()
        frame_bytes = asked(connection, request)
        return time.perf_counter() - begun, len(frame_bytes)


def _timed(work: Callable[[], object]) -> float:
    begun = time.perf_counter()
    work()
    return time.perf_counter() - begun


if __name__ == "__main__":
    frame.run(many_partitions)
