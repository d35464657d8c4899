"""Warms up a spare worker by running a throwaway leader twice in a temporary directory.

Python code is several times slower on its first run: modules must be imported, caches are empty, and bytecode is not
yet specialised. Leader processes that fail together would all need that CPU time simultaneously
(docs/internals/processes.md). A spare worker therefore rehearses everything from a leader's startup to its first
response. The second leader recovers the first one's log and WAL, as in a real failover.
"""

import asyncio
import logging
import pickle
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from uuid import UUID

import uvloop
from kio.static.protocol import Payload
from prometheus_client import CollectorRegistry

from raylog.actors.controller_client import RayControllerClient
from raylog.gateway.leaders.leaders import LeaderSockets
from raylog.gateway.leaders.peers import LeaderPeers
from raylog.leader.handlers import served_apis
from raylog.leader.leader import Leader
from raylog.model.admin import Assignment, LeaderAssignments
from raylog.model.errors import FencedError
from raylog.model.ids import LeaderId, TopicId, TopicPartition
from raylog.model.limits import Limits
from raylog.model.routing import LeaderEndpoint
from raylog.model.runtime.clock import Clock, SystemClock, system_random
from raylog.model.runtime.logs import role_logger
from raylog.protocol.batches.records import Record, encode_batch
from raylog.protocol.messages import request_types
from raylog.protocol.topic_produce import PRODUCE
from raylog.protocol.transport.frame_memory import SIZE_BYTES
from raylog.protocol.values import ms
from raylog.protocol.wire import decode_response, encode_request
from raylog.storage.stores.store_url import open_store
from raylog.storage.wals.wal_class import open_wal, parse_wal_class

_LEADER = LeaderId(0)
_NODE = _TOPIC = "rehearsal"
_PARTITION = TopicPartition(TopicId(UUID(int=1)), 0)
_LOG = role_logger("rehearsal")
_SECONDS_MAX = 10.0
"""The rehearsal's timeout. On a disk this slow, warming up would make little difference."""


def rehearse() -> None:
    """Warm up this process, so that a real leader later starts faster in it. Two throwaway leaders run in a temporary
    directory, and the second recovers the first one's log and WAL, as in a failover.

    Raises TimeoutError, or any error that can stop a leader. A failure here only makes the real startup slower.
    """
    with tempfile.TemporaryDirectory(prefix="raylog-rehearsal-") as folder, _silence():
        loop = uvloop.new_event_loop()
        try:
            loop.run_until_complete(asyncio.wait_for(_run_leader_twice(Path(folder)), _SECONDS_MAX))
            loop.run_until_complete(loop.shutdown_default_executor())
        finally:
            loop.close()


async def _run_leader_twice(folder: Path) -> None:
    (folder / "wal").mkdir()
    clock, rng, registry = SystemClock(), system_random(), CollectorRegistry()
    store = await open_store(f"file://{folder}/bucket", clock=clock, rng=rng, registry=registry)
    wal_class = parse_wal_class("rehearsal", f"file://{folder}/wal?segment=1MiB")
    try:
        for _ in range(2):
            controller = _StubController(clock)
            leader = Leader(
                leader_id=_LEADER,
                node_id=_NODE,
                store=store,
                wal=open_wal(wal_class, _LEADER, clock=clock),
                controller=controller,
                peers=LeaderPeers(
                    controller=controller,
                    connect=LeaderSockets(_NODE),
                    clock=clock,
                    rng=rng,
                    limits=Limits().gateway,
                    log=_LOG,
                ),
                clock=clock,
                rng=rng,
                limits=Limits(),
                run_dir=folder,
                registry=CollectorRegistry(),
            )
            try:
                await leader.start()
                await controller.adopted.wait()
                await _produce(await controller.registered)
                # Stop the leader abruptly, so that the second one has unflushed records to recover.
                leader.fail(FencedError("The rehearsal has finished with this leader."))
            finally:
                await leader.close()
    finally:
        await store.close()


class _StubController(RayControllerClient):
    """Stands in for the controller while a throwaway leader warms up a spare worker, and assigns that leader one
    partition. It pickles arguments and responses, as Ray does between processes, to warm up that code too."""

    def __init__(self, clock: Clock) -> None:
        super().__init__(clock)
        self.registered: asyncio.Future[LeaderEndpoint] = asyncio.get_running_loop().create_future()
        self.adopted = asyncio.Event()

    async def _call_once(
        self, method: str, args: tuple[object, ...], kwargs: dict[str, object], within_s: float | None
    ) -> Any:
        _, (said, *_), _ = pickle.loads(pickle.dumps((method, args, kwargs)))
        match method:
            case "register_leader":
                self.registered.set_result(said)
                one = Assignment(partition=_PARTITION, topic_name=_TOPIC, configs={})
                return pickle.loads(pickle.dumps(LeaderAssignments(version=1, partitions=(one,))))
            case "report_adopted":
                self.adopted.set()
                return None
            case _:  # long polls never return, because nothing changes
                return await asyncio.get_running_loop().create_future()


async def _produce(endpoint: LeaderEndpoint) -> None:
    """Produce one batch, as a gateway would, and wait for the response. Raises RuntimeError if the batch is
    rejected."""
    version = served_apis()[PRODUCE].max_version
    types = request_types(PRODUCE, version)
    records = encode_batch([Record(value=b"", timestamp_ms=SystemClock().wall_ms())])
    part = types.PartitionProduceData(index=_PARTITION.partition, records=records)
    topic = types.TopicProduceData(topic_id=_PARTITION.topic_id, partition_data=(part,))
    request: Payload = types.ProduceRequest(transactional_id=None, acks=-1, timeout=ms(1000), topic_data=(topic,))
    reader, writer = await asyncio.open_unix_connection(endpoint.unix_path)
    writer.writelines(encode_request(request, correlation_id=1))
    answer = await reader.readexactly(int.from_bytes(await reader.readexactly(SIZE_BYTES), "big"))
    writer.close()
    response: Any = decode_response(PRODUCE, version, answer)[1]
    ((part,),) = (topic.partition_responses for topic in response.responses)
    if part.error_code:
        raise RuntimeError(f"The rehearsal's batch was rejected: {part.error_code.name}.")


@contextmanager
def _silence() -> Iterator[None]:
    """Suppress all logging within this context, so that the throwaway leaders that warm up a worker log nothing."""
    before = logging.root.manager.disable
    logging.disable(logging.CRITICAL)
    try:
        yield
    finally:
        logging.disable(before)
