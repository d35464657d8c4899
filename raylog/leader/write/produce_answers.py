"""The answers to Produce requests.

The commonest one says that all batches were appended, to partitions of one topic. It comes from a template: to write it field by
field costs as much as all the rest of the request. A template has the answer's parts as the codec writes them, for one version
and topic. The partitions' numbers, the offsets and the correlation id are put in.
"""

import struct
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader.requests.call import Call
from raylog.partition.outcomes import AppendOutcome, RecordFault, Rejected
from raylog.protocol.gather import append_uvarint, in_memory
from raylog.protocol.messages import make, response_types
from raylog.protocol.topic_produce import FIRST_VERSION_WITH_TOPIC_IDS, TopicProduce
from raylog.protocol.values import NO_THROTTLE, timestamp
from raylog.protocol.wire import RequestHead, encode_response

_I32: Final = struct.Struct(">i")
_SIZE_AND_CORRELATION_ID: Final = struct.Struct(">ii")
_NUMBERS: Final = struct.Struct(">ihqqq")
"""A partition's answer begins with its number, the error code, the batch's offset, its append time and the log start offset."""
_FIRST_VERSION_WITH_LOG_START: Final = 5
_FIRST_FLEXIBLE_VERSION: Final = 9
_INDEX_MARK: Final = 0x1B2A3948
_TEMPLATES_MAX: Final = 20_000

Outcome = tuple[int, HostedPartition | None, AppendOutcome]
"""What became of one partition of a request: its number, and the partition if it is led here."""


@dataclass(frozen=True, slots=True)
class _Template:
    head: bytes
    """From the correlation id on to the topic."""
    is_flexible: bool
    """Whether the number of partitions behind it has a variable length."""
    numbers_bytes: int
    """How much of ``_NUMBERS`` the version has."""
    partition_end: bytes
    end: bytes


class ProduceAnswers:
    """Keeps templates; bounded, and rebuilt at need."""

    def __init__(self) -> None:
        self._templates: dict[tuple[int, Any], _Template] = {}

    def of_topic(self, call: Call, topic: Any, outcomes: Sequence[Outcome]) -> Payload | bytes:
        """The answer to a request for one topic. ``topic`` is its name or id, as in the request."""
        taken = []
        for index, hosted, outcome in outcomes:
            if hosted is None or isinstance(outcome, Rejected) or outcome.log_append_time_ms >= 0:
                types = call.response_types
                answers = [partition_answer(types, index, outcome, hosted) for index, hosted, outcome in outcomes]
                return response_of(types, [topic_answer(types, topic, answers)])
            taken.append((index, outcome.base_offset, hosted.core.log_start_offset))
        return self.taken(call.head, topic, taken)

    def taken(self, head: RequestHead, topic: Any, partitions: Sequence[tuple[int, int, int]]) -> bytes:
        """The frame, size prefix included, that says: the batches are in the log, with their own timestamps. ``partitions`` has
        each one's number, its batch's offset, and its log start offset."""
        key = (head.api_version, topic)
        template = self._templates.get(key)
        if template is None:
            if len(self._templates) >= _TEMPLATES_MAX:
                self._templates.clear()
            template = self._templates[key] = _template(head, topic)
        frame = bytearray(template.head)
        if template.is_flexible:
            append_uvarint(frame, len(partitions) + 1)
        else:
            frame += _I32.pack(len(partitions))
        for index, base_offset, log_start_offset in partitions:
            frame += _NUMBERS.pack(index, 0, base_offset, -1, log_start_offset)[: template.numbers_bytes]
            frame += template.partition_end
        frame += template.end
        _SIZE_AND_CORRELATION_ID.pack_into(frame, 0, len(frame) - _I32.size, head.correlation_id)
        return bytes(frame)


def topic_field(types: Any) -> str:
    """How this version names a topic in its answer."""
    return "topic_id" if "topic_id" in types.TopicProduceResponse.__dataclass_fields__ else "name"


def _template(head: RequestHead, topic: Any) -> _Template:
    types = response_types(head.api_key, head.api_version)
    partition = make(
        types.PartitionProduceResponse,
        {
            "index": _INDEX_MARK,
            "error_code": ErrorCode.none,
            "base_offset": 0,
            "log_append_time": None,
            "log_start_offset": 0,
            "record_errors": (),
        },
    )
    one, two = (
        b"".join(in_memory(encode_response(0, response_of(types, [topic_answer(types, topic, [partition] * count)]))))
        for count in (1, 2)
    )
    # The topic's name comes first and could hold the mark's bytes, the fields behind it could not.
    start = one.rindex(_I32.pack(_INDEX_MARK))
    end = start + len(two) - len(one)
    numbers_bytes = _NUMBERS.size - (0 if head.api_version >= _FIRST_VERSION_WITH_LOG_START else 8)
    is_flexible = head.api_version >= _FIRST_FLEXIBLE_VERSION
    return _Template(
        head=one[: start - (1 if is_flexible else _I32.size)],
        is_flexible=is_flexible,
        numbers_bytes=numbers_bytes,
        partition_end=one[start + numbers_bytes : end],
        end=one[end:],
    )


def partition_answer(types: Any, index: int, outcome: AppendOutcome, hosted: HostedPartition | None) -> Any:
    """``hosted`` is None only where the outcome is a refusal."""
    if not isinstance(outcome, Rejected):
        assert hosted is not None
        values: dict[str, object] = {
            "index": index,
            "error_code": ErrorCode.none,
            "base_offset": outcome.base_offset,
            "log_append_time": timestamp(outcome.log_append_time_ms),
            "log_start_offset": hosted.core.log_start_offset,
            "record_errors": (),
        }
    else:
        values = {
            "index": index,
            "error_code": outcome.error_code,
            "base_offset": -1,
            "record_errors": tuple(_record_error(types, fault) for fault in outcome.record_faults),
            "error_message": outcome.message,
        }
        if outcome.error_code is ErrorCode.unknown_producer_id and hosted is not None:
            values["log_start_offset"] = hosted.core.log_start_offset  # clients look whether their records were deleted
    return make(types.PartitionProduceResponse, values)


def _record_error(types: Any, fault: RecordFault) -> Any:
    """None in versions before 8, whose answers have no field for it."""
    entity = getattr(types, "BatchIndexAndErrorMessage", None)
    return entity and entity(batch_index=fault.batch_index, batch_index_error_message=fault.message)


def topic_answer(types: Any, name: Any, answers: Iterable[Any]) -> Any:
    return types.TopicProduceResponse(**{topic_field(types): name, "partition_responses": tuple(answers)})


def response_of(types: Any, topics: Iterable[Any]) -> Payload:
    response: Payload = types.ProduceResponse(responses=tuple(topics), throttle_time=NO_THROTTLE)
    return response


def name_of(call: Call, topic: Any) -> Any:
    """The topic's name, or its id where the version has that."""
    return topic.topic_id if call.head.api_version >= FIRST_VERSION_WITH_TOPIC_IDS else topic.name


def timed_out(call: Call) -> Payload:
    """The records are in the log, or on their way, but not durable in the time that the producer gave."""
    types = call.response_types
    outcome = Rejected(ErrorCode.request_timed_out, "The records did not become durable in time.")
    return response_of(
        types,
        [
            topic_answer(types, name, [partition_answer(types, index, outcome, None) for index in indexes])
            for name, indexes in _partitions_by_topic(call)
        ],
    )


def _partitions_by_topic(call: Call) -> list[tuple[Any, list[int]]]:
    """The partitions of the request, by topic."""
    if type(call.request) is TopicProduce:
        return [(call.request.shape.topic, [part.index for part in call.request.parts])]
    return [(name_of(call, topic), [part.index for part in topic.partition_data]) for topic in call.request.topic_data]


def partitions_of(call: Call) -> list[tuple[Any, int]]:
    """The partitions of the request, each by the topic's name or id and its number."""
    return [(topic, index) for topic, indexes in _partitions_by_topic(call) for index in indexes]
