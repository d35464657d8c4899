"""A share group member that tests drive one request at a time, modelled on Kafka's Java client."""

import uuid
from collections.abc import Sequence
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.protocol.batches.batch import headers
from raylog.protocol.batches.records import decode_records
from raylog.protocol.internal.versions import Api
from raylog.protocol.messages import request_types
from raylog.protocol.values import ms
from tests.harness.group_connection import ON_ITS_WAY, Connection

ACCEPT, RELEASE, REJECT, RENEW = 1, 2, 3, 4
Record = tuple[int, int, int, bytes]
"""A delivered record: (partition, offset, delivery count, value)."""

SHARE_ACKNOWLEDGE = 79


class ShareMember:
    def __init__(self, address: str, group: str, topic: str, version: int = 2) -> None:
        self.connection = Connection(address)
        self.group = group
        self.topic = topic
        self.member_id = str(uuid.uuid4())
        self.version = version
        self.epoch = 0
        """The share session epoch."""
        self.member_epoch = 0
        self.topic_id: Any = None
        self.partitions: list[int] = []

    def beat(self, epoch: int | None = None) -> Any:
        values = {"group_id": self.group, "member_id": self.member_id, "rack_id": None}
        values["member_epoch"] = self.member_epoch if epoch is None else epoch
        values["subscribed_topic_names"] = (self.topic,) if epoch == 0 else None
        answer = self.connection.ask(Api.SHARE_GROUP_HEARTBEAT, 1, "ShareGroupHeartbeat", **values)
        if answer.error_code is ErrorCode.none:
            self.member_epoch = answer.member_epoch
            if answer.assignment is not None and answer.assignment.topic_partitions:
                (assigned,) = answer.assignment.topic_partitions
                self.topic_id, self.partitions = assigned.topic_id, list(assigned.partitions)
        return answer

    def join(self) -> ShareMember:
        while (answer := self.beat(0)).error_code in ON_ITS_WAY:
            pass
        assert answer.error_code is ErrorCode.none, answer
        return self

    def _topics(self, name: str, partitions: Sequence[int], acknowledged: Sequence[tuple]) -> tuple[Any, ...]:
        """Build a request's topics. Each item of ``acknowledged`` is (partition, first offset, last offset, *types)."""
        key = Api.SHARE_FETCH if name == "Fetch" else SHARE_ACKNOWLEDGE
        types = request_types(key, self.version)
        parts = []
        for number in sorted({*partitions, *(one[0] for one in acknowledged)}):
            batches = tuple(
                types.AcknowledgementBatch(first_offset=first, last_offset=last, acknowledge_types=tuple(kinds))
                for at, first, last, *kinds in acknowledged
                if at == number
            )
            parts.append(getattr(types, f"{name}Partition")(partition_index=number, acknowledgement_batches=batches))
        return (getattr(types, f"{name}Topic")(topic_id=self.topic_id, partitions=tuple(parts)),) if parts else ()

    def fetch_answer(self, *acknowledged: tuple, epoch: int | None = None, **more: Any) -> Any:
        epoch = self.epoch if epoch is None else epoch
        values = {
            "group_id": self.group,
            "member_id": self.member_id,
            "share_session_epoch": epoch,
            "max_wait": ms(300),
            "min_bytes": 1,
            "max_bytes": 50_000_000,
            "max_records": 500,
            "batch_size": 500,
            "topics": self._topics("Fetch", self.partitions if epoch == 0 else (), acknowledged),
            "forgotten_topics_data": (),
            "is_renew_ack": any(RENEW in one[3:] for one in acknowledged),
        }
        answer = self.connection.ask(Api.SHARE_FETCH, self.version, "ShareFetch", **{**values, **more})
        if answer.error_code is ErrorCode.none:
            self.epoch = epoch + 1
        return answer

    def fetch(self, *acknowledged: tuple, **more: Any) -> list[Record]:
        """Send a ShareFetch and return only the acquired records, as a real client does."""
        answer = self.fetch_answer(*acknowledged, **more)
        assert answer.error_code is ErrorCode.none, answer.error_code
        return [record for topic in answer.responses for part in topic.partitions for record in self._records(part)]

    @staticmethod
    def _records(part: Any) -> list[Record]:
        assert part.error_code is ErrorCode.none, part.error_code
        assert part.acknowledge_error_code == 0, ErrorCode(part.acknowledge_error_code)
        given = deliveries(part)
        data = part.records or b""
        values = {r.offset: r.value for each in headers(data) if not each.control for r in decode_records(data, each)}
        assert {offset for offset, _ in given} <= values.keys(), "offsets without records were given out"
        return [(part.partition_index, offset, count, values[offset]) for offset, count in given]

    def acknowledge(self, *acknowledged: tuple, epoch: int | None = None) -> Any:
        epoch = self.epoch if epoch is None else epoch
        values = {
            "group_id": self.group,
            "member_id": self.member_id,
            "share_session_epoch": epoch,
            "topics": self._topics("Acknowledge", (), acknowledged),
            "is_renew_ack": any(RENEW in one[3:] for one in acknowledged),
        }
        answer = self.connection.ask(SHARE_ACKNOWLEDGE, self.version, "ShareAcknowledge", **values)
        if answer.error_code is ErrorCode.none:
            self.epoch = epoch + 1
        return answer

    def codes(self, *acknowledged: tuple, **more: Any) -> list[ErrorCode]:
        answer = self.acknowledge(*acknowledged, **more)
        if answer.error_code is not ErrorCode.none:
            return [answer.error_code]
        return [part.error_code for topic in answer.responses for part in topic.partitions]


def deliveries(part: Any) -> list[tuple[int, int]]:
    """Return (offset, delivery count) for each record acquired in a ShareFetch partition, keeping duplicates."""
    return [
        (offset, acquired.delivery_count)
        for acquired in part.acquired_records
        for offset in range(acquired.first_offset, acquired.last_offset + 1)
    ]


def accepted(records: Sequence[Record]) -> list[tuple[int, int, int, int]]:
    """Return acknowledgements that accept all the given records."""
    return [(partition, offset, offset, ACCEPT) for partition, offset, _, _ in records]
