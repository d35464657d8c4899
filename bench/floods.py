"""Measure how long writes wait while other clients flood the server with one API: ``python -m bench.floods``.

Each flood comes from a separate process. Its connections send one request repeatedly without waiting for responses,
and disconnect when the time is up. In the first flood, confluent-kafka consumers instead call ``commit(message)`` for
each of 10,000 records. Meanwhile, a producer writes one record at a time to another topic. The server has one gateway
and one leader process, so the producer shares both with the flood.
"""

import re
import selectors
import struct
import time
from collections.abc import Callable
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from multiprocessing import get_context
from socket import SO_LINGER, SOL_SOCKET, create_connection, socket
from statistics import median
from typing import Annotated, Any, Final

import typer
from confluent_kafka import Consumer, Producer, TopicPartition

from bench.harness import frame
from bench.harness.raw import connected, produce_everywhere, produce_request, round_trip
from bench.harness.report import number
from bench.harness.servers import RaylogServer, Server, ServerError
from raylog.protocol.error_codes import error_codes
from raylog.protocol.messages import request_of
from raylog.protocol.values import ms
from raylog.protocol.wire import decode_response, encode_request

FLOODED: Final = "flooded"
_WRITTEN: Final = "written"
_GROUP: Final = "flood"
_PARTITIONS: Final = 50
_COMMITS: Final = 10_000
_COMMITS_S_MAX: Final = 60.0
_BURST_REQUESTS: Final = 1_000
_PAUSE_S: Final = 0.01
_AFTERMATH_S: Final = 1.0
"""How long the producer continues after a flood, whose requests may still be queued."""


def floods(
    connections: Annotated[int, typer.Option(min=1, max=200, help="Number of flooding connections.")] = 4,
    seconds: Annotated[float, typer.Option(min=0.1, max=60, help="Duration of each flood.")] = 3.0,
    only: Annotated[str, typer.Option(help="Run only the floods that match this regular expression.")] = "",
    object_wal: Annotated[bool, typer.Option(help="Use the object WAL, on a model of S3 Standard.")] = False,
) -> frame.Table:
    """Measure the longest wait of a write beside a flood of each API."""
    server = RaylogServer(options=("--gateways=1", "--leaders=1"))
    if object_wal:
        server.store_query, server.wal = "?latency=s3-standard", "object"
    table = [["flood", "duration, s", "median write, ms", "longest write, ms"]]
    with server, ProcessPoolExecutor(1, mp_context=get_context("spawn")) as process:
        prepare(server)
        loads: dict[str, Callable[[], None]] = {
            "none": partial(time.sleep, seconds),
            f"{connections * _COMMITS:,} commits of confluent-kafka": partial(_commit, server.bootstrap, connections),
        }
        for name, request in flood_requests().items():
            encoded = b"".join(encode_request(request, correlation_id=1, client_id="flood"))
            loads[name] = partial(flood, server.port, encoded, connections, seconds)
        process.submit(flood, server.port, b"", 0, 0).result()  # waits for the process to start
        for name, load in loads.items():
            if re.search(only, name):
                table.append([name, *map(number, _write_beside(server, process.submit(load)))])
                frame.CONSOLE.print(*table[-1], sep="  ")
    return table


def prepare(server: Server) -> None:
    frame.create_topics(server.bootstrap, [FLOODED, _WRITTEN], _PARTITIONS)
    produce_everywhere(server, {FLOODED: _PARTITIONS, _WRITTEN: 1})
    producer = Producer({"bootstrap.servers": server.bootstrap, "transactional.id": _GROUP})
    producer.init_transactions(_COMMITS_S_MAX)  # creates the transaction coordinators
    producer.begin_transaction()
    for _ in range(_COMMITS):
        producer.produce(FLOODED, b"x", partition=0)
    producer.commit_transaction(_COMMITS_S_MAX)
    consumer = Consumer({"bootstrap.servers": server.bootstrap, "group.id": _GROUP})
    consumer.commit(offsets=[TopicPartition(FLOODED, at, 1) for at in range(_PARTITIONS)], asynchronous=False)
    consumer.close()


def flood_requests() -> dict[str, Any]:
    def topics(name_field: str, **partition: object) -> list[dict[str, object]]:
        return [{name_field: FLOODED, "partitions": [partition]}]

    committed = topics("name", partition_index=0, committed_offset=1, committed_metadata="")
    listed = topics("name", partition_index=0, timestamp=-3)  # the newest record, found by decoding a large batch
    fetched = topics("topic", partition=1, fetch_offset=0, partition_max_bytes=1024)
    resource = {"resource_type": 2, "resource_name": FLOODED, "configuration_keys": ()}
    produce = produce_request(FLOODED, 1, b"x")
    return {
        "OffsetCommit": request_of(8, 8, group_id=_GROUP, member_id="", topics=committed),
        "OffsetFetch": request_of(9, 7, group_id=_GROUP, topics=None),
        "Heartbeat": request_of(12, 4, group_id=_GROUP, generation_id=1, member_id="unknown"),
        "ListGroups": request_of(16, 3),
        "Metadata": request_of(3, 7, topics=None),
        "ApiVersions": request_of(18, 2),
        "DescribeConfigs": request_of(32, 2, resources=[resource]),
        "ListOffsets": request_of(2, 7, replica_id=-1, isolation_level=0, topics=listed),
        "Fetch": request_of(1, 11, max_wait=ms(0), min_bytes=1, topics=fetched, forgotten_topics_data=()),
        "InitProducerId": request_of(22, 4, transactional_id=_GROUP, transaction_timeout=ms(60_000)),
        "Produce of one record": produce,
        f"Produce to {_PARTITIONS} partitions": produce_request(FLOODED, _PARTITIONS, b"x"),
        "Produce with acks=0": replace(produce, acks=0),
    }


def _write_beside(server: Server, running: Future[None]) -> tuple[float, float, float]:
    """Write until the flood is over. Return its duration in seconds, and the median and longest wait in ms."""
    waits_ms = []
    leaders = server.cpu_seconds_of("Leader").keys()
    during = 1
    began = flooded = time.perf_counter()
    with connected(server) as connection:
        while time.perf_counter() < flooded + _AFTERMATH_S:
            waits_ms.append(timed_write(connection))
            time.sleep(_PAUSE_S)
            if not running.done():
                flooded, during = time.perf_counter(), len(waits_ms)
    running.result()
    if leaders - server.cpu_seconds_of("Leader").keys():
        raise ServerError("A leader process was replaced during the flood.")
    return flooded - began, median(waits_ms[:during]), max(waits_ms)


def timed_write(connection: socket) -> float:
    """Write one record to a topic that is not flooded, and return the wait in ms."""
    request = produce_request(_WRITTEN, 1, bytes(100))
    sent = time.perf_counter()
    response = round_trip(connection, request)
    wait_ms = (time.perf_counter() - sent) * 1e3
    if codes := error_codes(decode_response(request.__api_key__, request.__version__, response)[1]):
        raise ServerError(f"A write failed with {min(codes).name} after {number(wait_ms)} ms.")
    return wait_ms


def flood(port: int, request: bytes, connections: int, seconds: float) -> None:
    burst = memoryview(request * _BURST_REQUESTS)
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        positions = {stack.enter_context(create_connection(("127.0.0.1", port))): 0 for _ in range(connections)}
        for connection in positions:
            connection.setblocking(False)
            # Closing discards the megabytes in the send buffer, which would otherwise overlap with the next flood.
            connection.setsockopt(SOL_SOCKET, SO_LINGER, struct.pack("ii", 1, 0))
            selector.register(connection, selectors.EVENT_READ | selectors.EVENT_WRITE, connection)
        deadline = time.perf_counter() + seconds
        while time.perf_counter() < deadline:
            for key, events in selector.select(_PAUSE_S):
                connection = key.data
                if events & selectors.EVENT_READ and not connection.recv(1 << 20):
                    raise ServerError("The server closed a flooding connection.")
                if events & selectors.EVENT_WRITE:
                    position = positions[connection]
                    positions[connection] = (position + connection.send(burst[position:])) % len(burst)


def _commit(bootstrap: str, consumers: int) -> None:
    with ThreadPoolExecutor(consumers) as threads:
        list(threads.map(partial(_commit_each_record, bootstrap), range(consumers)))


def _commit_each_record(bootstrap: str, index: int) -> None:
    errors: list[object] = []
    settings = {"bootstrap.servers": bootstrap, "group.id": f"{_GROUP}-{index}", "enable.auto.commit": False}
    consumer = Consumer({**settings, "on_commit": lambda error, _: errors.append(error)})
    consumer.committed([TopicPartition(FLOODED, 0)], _COMMITS_S_MAX)  # finds the coordinator
    consumer.assign([TopicPartition(FLOODED, 0, 1)])
    deadline = time.perf_counter() + _COMMITS_S_MAX
    while len(errors) < _COMMITS and time.perf_counter() < deadline:
        if (message := consumer.poll(0.1)) is not None:
            consumer.commit(message)
    consumer.close()
    if errors.count(None) < _COMMITS:
        raise ServerError(f"Only {errors.count(None)} of a consumer's {_COMMITS} commits succeeded in time.")


if __name__ == "__main__":
    frame.run(floods)
