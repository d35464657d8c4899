"""Reads ``_schemas`` for the registry server, and appends to it with fencing.

All registry processes write as one idempotent producer. A process computes a change from the batches that it has read,
and sends it with the sequence number that follows those batches. If process B has missed a change by process A, it
reuses A's sequence number. The partition accepts each number only once, so B is fenced. B then reads the missing
batches, and computes its change again.

The partition may discard B's batch as a duplicate of A's, and still acknowledge it. So a write succeeds only when the
process has read it back. This also reveals the outcome of a write whose response was lost.
"""

import asyncio
import uuid
from collections.abc import Awaitable, Callable
from datetime import timedelta
from pathlib import Path
from typing import Any, Final

from kio.schema.errors import ErrorCode

from raylog.model.errors import RetryError
from raylog.model.limits.registry import RegistryLimits
from raylog.model.links import LINK
from raylog.model.runtime.clock import Clock, system_random
from raylog.model.runtime.tasks import discard_result, wait_and_discard
from raylog.model.schemas_topic import SCHEMAS_TOPIC
from raylog.model.settings.config_key import ResourceType
from raylog.protocol.batches.records import Record, encode_batch
from raylog.registry import ids, records
from raylog.registry.connection import GatewayConnection, require_success
from raylog.registry.errors import Code, RegistryError
from raylog.registry.records import Pair
from raylog.registry.replay import FETCH, METADATA, METADATA_REQUEST, PRODUCER_ID, Replay
from raylog.registry.state import RegistryState

type Plan[T] = Callable[[RegistryState], Awaitable[tuple[list[Pair], T]]]
"""Returns the records of a change, and its result. It may be called several times."""

_PRODUCE, _CREATE_TOPICS, _ALTER_CONFIGS = (0, 9), (19, 5), (44, 1)
_SET: Final = 0
_TIMEOUT: Final = timedelta(seconds=10)
_RETRY_S: Final = 0.1
_LOCKED_PLAN_S_MAX: Final = 0.25
_EXPIRATION: Final = "producer.id.expiration.ms"
_EXPIRATION_MS_MIN: Final = 600_000
"""The partition forgets the sequence number after the expiration time, so no write may be in flight for that long."""
_TOPIC_SETTINGS: Final = {"cleanup.policy": "compact", "raylog.wal": "object", "max.message.bytes": str(16 << 20)}
"""With an object WAL, a schema is in the bucket before any record uses it. Tables rely on that, and
so do consecutive ids."""


class TopicLog:
    def __init__(self, socket: Path, clock: Clock, limits: RegistryLimits) -> None:
        self._reader, self._writer = GatewayConnection(socket), GatewayConnection(socket)
        self._clock = clock
        self._limits = limits
        self.rng = system_random()
        """Draws how many ids to skip. Copies of a cluster must not share a seed."""
        self._bucket = ""
        """The fingerprint of the cluster's bucket. It is read before the first write, as is ``_is_copy``."""
        self._is_copy = False
        self._replay = Replay()
        self._broker_id = self._partitions = 0
        self._reading, self._writing = asyncio.Lock(), asyncio.Lock()
        self._next_read: asyncio.Task[None] | None = None
        self._reads: set[asyncio.Task[None]] = set()

    @property
    def state(self) -> RegistryState:
        return self._replay.state

    async def catch_up(self) -> None:
        """Read ``_schemas`` until the state includes every change that was acknowledged before this call.

        Concurrent callers share one read. Raises RetryError if the topic is unavailable.
        """
        if self._next_read is None:
            self._next_read = asyncio.create_task(self._read_to_end())
            self._reads.add(self._next_read)
            self._next_read.add_done_callback(self._reads.discard)
            self._next_read.add_done_callback(discard_result)
        read = self._next_read
        await asyncio.wait([read])
        read.result()

    async def change[T](self, plan: Plan[T]) -> T:
        """Append the records that ``plan`` computes from the registry's state, and return the plan's result. Before a
        write, ``_schemas`` is created, its settings are corrected, and a new lineage is started, if necessary.

        ``plan`` may be called several times, for example if another process writes first. Raises RegistryError if the
        change is rejected or times out.
        """
        # The first attempt takes no lock, because most registrations repeat an existing schema and write nothing.
        written, result = await plan(self.state)
        if not written:
            return result
        try:
            async with asyncio.timeout(self._limits.write_s_max):
                while (outcome := await self._write(plan)) is None:
                    await plan(self.state)  # waits for the parser without the lock, and fills its cache
                return outcome[1]
        except TimeoutError:
            raise RegistryError(
                Code.TIMEOUT, f"Writing to {SCHEMAS_TOPIC} timed out, and may still take effect: repeat the request."
            ) from None

    async def is_linked(self) -> bool:
        """Return whether ``_schemas`` is replicated from another cluster, by a link or because this cluster is a
        standby. Raises RetryError."""
        return bool((await self._reader.configs(ResourceType.TOPIC, SCHEMAS_TOPIC, (LINK,)) or {}).get(LINK))

    async def cluster_id(self) -> str:
        return str((await self._reader.ask(METADATA, **METADATA_REQUEST)).cluster_id)

    async def close(self) -> None:
        for read in self._reads:
            read.cancel()
        await wait_and_discard(list(self._reads))
        self._reader.close()
        self._writer.close()

    async def _write[T](self, plan: Plan[T]) -> tuple[list[Pair], T] | None:
        """Plan a change on the current state and append it. Return the plan's records and result, or None if planning
        takes so long that it would delay other changes."""
        async with self._writing:
            await self._retrying(self._prepare_topic)
            await self._retrying(self.catch_up)
            await self._retrying(self._identify_bucket)
            while True:
                replay, sequence = self._replay, self._replay.next_sequence
                if start := self._lineage_start(replay):
                    await self._append(replay, sequence, [start])
                    continue
                try:
                    async with asyncio.timeout(_LOCKED_PLAN_S_MAX):
                        written, result = await plan(replay.state)
                except TimeoutError:
                    return None
                if not written or await self._append(replay, sequence, written):
                    return written, result

    async def _read_to_end(self) -> None:
        async with self._reading:
            self._next_read = None  # a later caller needs a read that begins after its call
            metadata = await self._reader.ask(METADATA, **METADATA_REQUEST)
            self._broker_id, (topic,) = metadata.controller_id, metadata.topics
            if topic.error_code is ErrorCode.unknown_topic_or_partition:
                self._replay = Replay()
                return
            require_success(topic, f"find {SCHEMAS_TOPIC}")
            self._partitions = len(topic.partitions)
            replay = self._replay if topic.topic_id == self._replay.topic_id else Replay(topic.topic_id)
            while True:
                offset, response = replay.offset, await self._reader.ask(FETCH, **replay.fetch_request())
                require_success(response, f"read {SCHEMAS_TOPIC}")
                if replay.apply(response.responses[0].partitions[0]):
                    break
                if replay.offset == offset:
                    await self._clock.sleep(_RETRY_S)
            self._replay = replay

    async def _identify_bucket(self) -> None:
        if not self._bucket:
            report = await self._writer.lineage_report()
            self._bucket, self._is_copy = report["bucket"], report["is_copy"]

    def _lineage_start(self, replay: Replay) -> Pair | None:
        """Return the record that starts this topic's lineage in this bucket, or None if it has been written."""
        lineage = f"{self._bucket}/{replay.topic_id}"
        if replay.state.lineage == lineage:
            return None
        if replay.offset or self._is_copy:  # a copy may lack even the first schema
            return ids.next_lineage(replay.state, lineage, self.rng)
        return ids.first_lineage(lineage)

    async def _append(self, replay: Replay, sequence: int, written: list[Pair]) -> bool:
        """Try to append ``written`` to ``_schemas`` as one batch with the producer sequence number ``sequence``.

        Retry until a batch with that number is read back. Return True if it is this batch, and False if another
        registry process wrote first or the topic was deleted.
        """
        trailer, now_ms = records.of_trailer(uuid.uuid4().hex, replay.state.highest_ids), self._clock.wall_ms()
        contents = [Record(key=key, value=value, timestamp_ms=now_ms) for key, value in (*written, trailer)]
        batch = encode_batch(contents, producer_id=PRODUCER_ID, producer_epoch=0, base_sequence=sequence)
        replay.awaited = {trailer[1]}
        while replay is self._replay and replay.next_sequence == sequence:
            try:
                await self._produce(batch)
            except RetryError:
                await self._clock.sleep(_RETRY_S)
            await self._retrying(self.catch_up)
        return not replay.awaited

    async def _produce(self, batch: bytes) -> None:
        data = [{"name": SCHEMAS_TOPIC, "partition_data": [{"index": 0, "records": batch}]}]
        response = await self._writer.ask(_PRODUCE, acks=-1, timeout=_TIMEOUT, topic_data=data)
        result = response.responses[0].partition_responses[0]
        if result.error_code is ErrorCode.out_of_order_sequence_number:
            raise RetryError("Another registry process has written first.")
        _require_accepted(result)

    async def _prepare_topic(self) -> None:
        """Create ``_schemas`` or correct its settings before a write. Raises RegistryError if it must not be written.

        This raises RetryError until the topic has its settings and its WAL class. The topic is not created at start-up,
        so that a link can create it first.
        """
        settings = await self._writer.configs(ResourceType.TOPIC, SCHEMAS_TOPIC, (LINK, *_TOPIC_SETTINGS))
        wanted = [{"name": name, "value": value} for name, value in _TOPIC_SETTINGS.items()]
        if settings is None:
            topic = {"name": SCHEMAS_TOPIC, "num_partitions": 1, "replication_factor": -1, "assignments": ()}
            response = await self._writer.ask(_CREATE_TOPICS, topics=[{**topic, "configs": wanted}], timeout=_TIMEOUT)
            if response.topics[0].error_code is not ErrorCode.topic_already_exists:
                _require_accepted(response.topics[0])
            raise RetryError("The topic's settings must be checked again, as a link may have created it first.")
        if settings.get(LINK):
            raise RegistryError(
                Code.NOT_PERMITTED,
                f"The registry is in read-only mode, because {SCHEMAS_TOPIC} is replicated from another cluster: "
                "use that cluster's registry until the topic is promoted.",
            )
        if self._partitions > 1:
            raise RegistryError(Code.STORE, f"{SCHEMAS_TOPIC} has several partitions: delete it without --registry.")
        if not _TOPIC_SETTINGS.items() <= settings.items():
            changes = [{**each, "config_operation": _SET} for each in wanted]
            resource = {"resource_type": ResourceType.TOPIC, "resource_name": SCHEMAS_TOPIC, "configs": changes}
            response = await self._writer.ask(_ALTER_CONFIGS, resources=[resource], validate_only=False)
            _require_accepted(response.responses[0])
            raise RetryError("The topic's settings must be checked again, until the gateway has the new ones.")
        if (await self._writer.lineage_report(SCHEMAS_TOPIC))["is_changing_wal"]:
            raise RetryError("A change could be lost with the topic's previous WAL.")
        broker = await self._writer.configs(ResourceType.BROKER, str(self._broker_id), (_EXPIRATION,))
        if broker and int(broker[_EXPIRATION]) < _EXPIRATION_MS_MIN:
            raise RegistryError(Code.STORE, f"Cannot fence writers: set {_EXPIRATION} to {_EXPIRATION_MS_MIN} or more.")

    async def _retrying(self, step: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                return await step()
            except RetryError:
                await self._clock.sleep(_RETRY_S)


def _require_accepted(result: Any) -> None:
    """Check the cluster's response to a change of ``_schemas``. Raises RetryError if it has a retriable error, and
    RegistryError if it has any other error."""
    if result.error_code and not result.error_code.retriable:
        code = Code.NOT_PERMITTED if result.error_code is ErrorCode.policy_violation else Code.STORE
        raise RegistryError(code, f"Cannot write to {SCHEMAS_TOPIC}: {result.error_message or result.error_code.name}")
    require_success(result, f"write to {SCHEMAS_TOPIC}")
