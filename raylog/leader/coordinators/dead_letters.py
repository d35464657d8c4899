"""Writes the undeliverable records of share groups to their dead-letter topics (KIP-1191).

``raylog.protocol.batches.dead_letters`` defines the content of a dead letter. All dead letters from one partition go,
in order, to one partition of the dead-letter topic. The group retains each record until its dead letter is durable,
however long that topic, the bucket or a leader is unavailable, so delivery is at least once. A duplicate occurs only if
the group's coordinator stops after writing the dead letter but before recording that in its own log.

Each call writes one batch. If no response arrives, the next call resends the same bytes, and the leader of the
dead-letter topic deduplicates them by producer id and sequence number (KIP-98).
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.schema.fetch.v17.request import FetchPartition, FetchRequest, FetchTopic
from kio.schema.produce.v13.request import PartitionProduceData, ProduceRequest, TopicProduceData

from raylog.coordination.effects import CopyDeadRecords, Place
from raylog.coordination.share.partition import REJECTED, Span, record_count
from raylog.leader.backoff import pause_s
from raylog.leader.coordinators.runtime import CoordinatorContext
from raylog.leader.peers import RESPONSE_S_MAX, ask_leader
from raylog.model.admin import NewTopic
from raylog.model.errors import CorruptError, NotFoundError, RetryError, StaleRouteError
from raylog.model.ids import TopicId, TopicPartition
from raylog.model.routing import RoutingTable, TopicRoute
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.logs import fields
from raylog.model.settings.topic_config import TAKES_DEAD_LETTERS, effective, takes_dead_letters
from raylog.protocol.batches.batch import HEADER_BYTES, headers
from raylog.protocol.batches.compression import GZIP
from raylog.protocol.batches.dead_letters import DeadLetter, letter_record, size_bytes_max
from raylog.protocol.batches.records import Record, compressed, encode_batch, stored_records
from raylog.protocol.values import i16, i32, i64, ms, records
from raylog.storage.reads.read_plan import decode_read_plan, is_read_plan

_READ_BYTES: Final = 1024 * 1024
_UNCOMPRESSED_BYTES_MAX: Final = 64 * 1024 * 1024
"""The largest batch to decompress. A larger one may be what crashed the consumers, and must not crash the leader."""


@dataclass(slots=True)
class FoundRecords:
    """Undeliverable records of a share group, as read from their partition's leader or from the bucket."""

    end: int
    """The first offset that has not been scanned."""
    records: dict[int, Record] = field(default_factory=dict)
    """The records by offset. A missing record has been removed from the log or is unreadable."""


async def find_records(context: CoordinatorContext, asked: CopyDeadRecords, first: int, last: int) -> FoundRecords:
    """Fetch a share group's undeliverable records, from offset ``first`` up to at most ``last``.

    The fetch may cover only the start of that range, but always at least one offset. The result's ``end`` is the offset
    at which to continue. Raises RetryError, StaleRouteError or NotFoundError if the records cannot be read from their
    leader or the bucket.
    """
    part = FetchPartition(
        partition=i32(asked.place.partition), fetch_offset=i64(first), partition_max_bytes=i32(_READ_BYTES)
    )
    request = FetchRequest(
        max_wait=ms(0),
        min_bytes=i32(0),
        max_bytes=i32(_READ_BYTES),
        topics=(FetchTopic(topic_id=asked.place.topic_id, partitions=(part,)),),
        forgotten_topics_data=(),
    )
    place = Place(asked.topic, asked.place.partition)
    response = (await ask_leader(context.peers, place, request)).responses[0].partitions[0]
    if response.error_code is ErrorCode.offset_out_of_range:
        return FoundRecords(response.log_start_offset if response.log_start_offset > first else last + 1)
    if response.error_code is not ErrorCode.none:
        raise RetryError(f"Fetching from {place.topic}-{place.partition} failed with {response.error_code.name}.")
    data = (
        await _read_first_range(context, response.records)
        if is_read_plan(response.records)
        else response.records or b""
    )
    found = records_in(data, first, last)
    if found.end <= first:
        raise RetryError(f"Fetching from {place.topic}-{place.partition} at offset {first} returned no records.")
    return found


async def _read_first_range(context: CoordinatorContext, plan: Buffer) -> Buffer:
    """Read the first byte range of a read plan from the bucket."""
    at = decode_read_plan(plan)[0]
    data = await context.store.get(at.key, start=at.position, length=at.size_bytes)
    return at.placed(data)


def records_in(data: Buffer, first: int, last: int) -> FoundRecords:
    """Decode the records with offsets from ``first`` to ``last`` from the batches in ``data``, skipping unreadable
    batches.

    Decoding stops early after about a megabyte of values. The result's ``end`` is the offset at which to continue.
    """
    found, size = FoundRecords(first), 0
    for header in headers(data):
        if header.last_offset < first:
            continue
        if header.base_offset > last:
            found.end = max(found.end, last + 1)  # log compaction may have removed them
            break
        if size > _READ_BYTES:
            break
        found.end = header.last_offset + 1
        try:
            records = [] if header.control else stored_records(data, header, max_bytes=_UNCOMPRESSED_BYTES_MAX)
        except CorruptError:
            # The group's members cannot read this batch either, which may be why its delivery failed.
            continue
        for record in records:
            if first <= record.offset <= last:
                found.records[record.offset] = record
                size += len(record.value or b"")
    return found


_BATCH_BYTES: Final = 1024 * 1024
_HEADERS_BYTES: Final = 4096
"""The allowance for the headers that are added to a dead letter. When an auto-created dead-letter topic inherits a
raised ``max.message.bytes`` from the original topic, this much is added."""
_FAILURES_BEFORE_LOGGING: Final = 8
_FAILURES_BETWEEN_LOGS: Final = 120
_SEQUENCES: Final = 2**31
_REASONS: Final = ("Offset delivery count exceeded the threshold.", "Offset rejected by client.")


@dataclass(frozen=True, slots=True, kw_only=True)
class _Batch:
    place: Place
    topic_id: TopicId
    data: bytes
    spans: tuple[Span, ...]
    """The offset ranges of the original records that this batch covers."""
    bare: int
    """The number of dead letters that hold only the record's location, although the group asked for full copies."""
    next_sequence: int


@dataclass(slots=True)
class _Producer:
    """The idempotent producer that writes the dead letters for one group and partition."""

    producer_id: int
    sequence: int = 0
    unacknowledged: _Batch | None = None


class DeadLetters:
    """The dead-letter writer of one group coordinator."""

    def __init__(self, context: CoordinatorContext) -> None:
        self._context = context
        self._producers: dict[tuple[str, TopicPartition], _Producer] = {}

    async def copy(self, asked: CopyDeadRecords) -> tuple[Span, ...]:
        """Write one batch of a share group's undeliverable records, which ``asked`` lists, to its dead-letter topic.

        A missing dead-letter topic is created if ``asked`` allows that.

        Returns the offset ranges of the records that fitted in the batch. An empty result means that the attempt failed
        and the caller must retry. A retry first sleeps for a backoff delay.
        """
        context = self._context
        if asked.failures:
            await context.clock.sleep(pause_s(asked.failures, context.rng))
        try:
            return await self._copy(asked)
        except (RetryError, StaleRouteError, NotFoundError, CorruptError) as error:
            if asked.failures % _FAILURES_BETWEEN_LOGS == _FAILURES_BEFORE_LOGGING:
                context.logger.error(
                    "cannot write to a share group's dead-letter topic, holding the records and retrying",
                    extra=fields(
                        group=asked.group_id,
                        topic=asked.topic,
                        queue=asked.queue,
                        records=record_count(asked.spans),
                        error=error,
                    ),
                )
            return ()

    async def _copy(self, asked: CopyDeadRecords) -> tuple[Span, ...]:
        table = await self._context.peers.routes_after(0, RESPONSE_S_MAX)
        queue = await self._ensure_topic(asked, table)
        place = Place(asked.queue, asked.place.partition % len(queue.partitions))
        producer = self._producers.get((asked.group_id, asked.place))
        if producer is None:
            producer = _Producer(await self._context.controller.allocate_producer_ids(1))
            self._producers[asked.group_id, asked.place] = producer
        batch = producer.unacknowledged
        if batch is None or (batch.place, batch.topic_id) != (place, queue.topic_id) or not _covers(asked, batch.spans):
            bytes_max = effective(queue.configs, table.broker_configs).max_message_bytes
            letters = await self._letters(asked, min(bytes_max, _BATCH_BYTES))
            batch = self._batch(asked, letters, place, queue.topic_id, producer, bytes_max)
        producer.unacknowledged = batch
        await self._produce(asked, producer, batch)
        producer.sequence, producer.unacknowledged = batch.next_sequence, None
        self._context.metrics.dead_letters("written", record_count(batch.spans) - batch.bare)
        self._context.metrics.dead_letters("bare", batch.bare)
        return batch.spans

    async def _ensure_topic(self, asked: CopyDeadRecords, table: RoutingTable) -> TopicRoute:
        queue, fault = table.topics.get(asked.queue), ""
        if queue is None and asked.may_create:
            source = table.topics.get(asked.topic)
            configs: dict[str, str | None] = {TAKES_DEAD_LETTERS: "true"}
            taken = 0 if source is None else effective(source.configs, table.broker_configs).max_message_bytes
            if taken > effective({}, table.broker_configs).max_message_bytes:
                configs["max.message.bytes"] = str(taken + _HEADERS_BYTES)
            (created,) = await self._context.controller.create_topics([NewTopic(name=asked.queue, configs=configs)])
            fault = f" {created.error_message}" if created.error_message else ""
            table = await self._context.peers.routes_after(table.version, RESPONSE_S_MAX)
            queue = table.topics.get(asked.queue)
        if queue is None or not takes_dead_letters(queue.configs):
            raise RetryError(f"There is no topic '{asked.queue}' with {TAKES_DEAD_LETTERS}=true.{fault}")
        return queue

    async def _letters(self, asked: CopyDeadRecords, bytes_max: int) -> list[DeadLetter]:
        """Build the dead-letter records for a share group's undeliverable offsets, which ``asked`` lists.

        Returns them in offset order: as many as fit in ``bytes_max``, but at least one.
        """
        letters: list[DeadLetter] = []
        size, last = HEADER_BYTES, asked.spans[-1].last
        found = FoundRecords(asked.spans[0].first if asked.is_whole else last + 1)
        for span in asked.spans:
            for offset in range(span.first, span.last + 1):
                if offset >= found.end:
                    try:
                        found = await find_records(self._context, asked, offset, last)
                    except RetryError, StaleRouteError, NotFoundError:
                        if letters:
                            return letters
                        raise
                letter = DeadLetter(
                    topic=asked.topic,
                    partition=asked.place.partition,
                    offset=offset,
                    group_id=asked.group_id,
                    deliveries=span.deliveries,
                    reason=_REASONS[span.state == REJECTED],
                    record=found.records.get(offset),
                    topic_id=asked.place.topic_id,
                )
                size += size_bytes_max(letter_record(letter, 0))
                if letters and size > bytes_max:
                    return letters
                letters.append(letter)
        return letters

    def _batch(
        self,
        asked: CopyDeadRecords,
        letters: Sequence[DeadLetter],
        place: Place,
        topic_id: TopicId,
        producer: _Producer,
        bytes_max: int,
    ) -> _Batch:
        data = self._encoded(letters, producer)
        if len(data) > bytes_max:
            data = compressed(data, GZIP)  # clients in any language can read gzip without extra libraries
        if len(data) > bytes_max:
            letters = [replace(letter, record=None) for letter in letters]
            data = self._encoded(letters, producer)
        bare = [letter.offset for letter in letters if letter.record is None] if asked.is_whole else []
        if bare:
            self._context.logger.warning(
                "dead letters hold only the location of records that are too large, unreadable or deleted",
                extra=fields(
                    group=asked.group_id,
                    topic=asked.topic,
                    partition=asked.place.partition,
                    offset=bare[0],
                    letters=len(bare),
                    queue=asked.queue,
                    queue_bytes_max=bytes_max,
                ),
            )
        last = letters[-1].offset
        return _Batch(
            place=place,
            topic_id=topic_id,
            data=data,
            spans=tuple([span._replace(last=min(last, span.last)) for span in asked.spans if span.first <= last]),
            bare=len(bare),
            next_sequence=(producer.sequence + len(letters)) % _SEQUENCES,
        )

    def _encoded(self, letters: Sequence[DeadLetter], producer: _Producer) -> bytes:
        now_ms = self._context.clock.wall_ms()
        return encode_batch(
            [letter_record(letter, now_ms) for letter in letters],
            producer_id=producer.producer_id,
            producer_epoch=0,
            base_sequence=producer.sequence,
        )

    async def _produce(self, asked: CopyDeadRecords, producer: _Producer, batch: _Batch) -> None:
        part = PartitionProduceData(index=i32(batch.place.partition), records=records(batch.data))
        request = ProduceRequest(
            acks=i16(-1),
            timeout=ms(int(RESPONSE_S_MAX * 1000)),
            topic_data=(TopicProduceData(topic_id=batch.topic_id, partition_data=(part,)),),
        )
        response: Any = (
            (await ask_leader(self._context.peers, batch.place, request)).responses[0].partition_responses[0]
        )
        if response.error_code in (ErrorCode.none, ErrorCode.duplicate_sequence_number):
            return
        if not response.error_code.retriable:
            # This batch will never be accepted, so the next attempt builds a new one.
            producer.unacknowledged = None
        if response.error_code is ErrorCode.out_of_order_sequence_number:
            # An earlier attempt was accepted and its retry rejected, so the producer's sequence number is unknown.
            del self._producers[asked.group_id, asked.place]
        raise RetryError(
            f"Producing to {batch.place.topic}-{batch.place.partition} failed with {response.error_code.name}. "
            f"{response.error_message or ''}"
        )


def _covers(asked: CopyDeadRecords, spans: Sequence[Span]) -> bool:
    return all(any(known.first <= span.first and span.last <= known.last for known in asked.spans) for span in spans)
