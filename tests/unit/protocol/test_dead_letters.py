"""Dead letters keep the record as it was, and are read back from the queue's records."""

from dataclasses import replace
from uuid import UUID

import pytest

from raylog.model.ids import TopicId
from raylog.protocol.batches.dead_letters import DeadLetter, letter_record, read_letter, size_bytes_max
from raylog.protocol.batches.records import Record, encode_batch

ORIGINAL = Record(key=b"k", value=None, timestamp_ms=1_700_000_000_000, headers=(("a", b"1"), ("a", None)))
LETTER = DeadLetter(
    topic="orders", partition=3, offset=2**40, group_id="Gruppe ä", deliveries=5, reason="It was bad.", record=ORIGINAL
)


@pytest.mark.parametrize("record", [ORIGINAL, None, letter_record(LETTER, 5)], ids=["whole", "bare", "a letter"])
@pytest.mark.parametrize("topic_id", [None, TopicId(UUID(int=7))])
def test_a_letter_is_read_as_it_was_written(record: Record | None, topic_id: TopicId | None) -> None:
    letter = replace(LETTER, record=record, topic_id=topic_id)
    written = letter_record(letter, now_ms=7)
    assert written.timestamp_ms == 7
    assert read_letter(written) == letter


def test_letters_have_kafkas_headers() -> None:
    """As ``ShareGroupDLQStateManager`` of Kafka 4.4.0 writes them."""
    names = ("topic", "partition", "offset", "group", "delivery.count", "message")
    written = letter_record(replace(LETTER, record=None), 7)
    assert [name for name, _ in written.headers] == [f"__dlq.errors.{name}" for name in names]
    by_kafka = replace(written, key=b"k", value=b"v")
    assert read_letter(by_kafka) == replace(LETTER, record=Record(key=b"k", value=b"v"))


def test_other_records_are_no_letters() -> None:
    written = letter_record(replace(LETTER, record=None), 7)
    for headers in (
        (),
        written.headers[1:],
        written.headers[:3],
        (written.headers[0], ("__dlq.errors.partition", b"x"), *written.headers[2:]),
        (("__dlq.errors.topic", b"\xff"), *written.headers[1:]),
    ):
        assert read_letter(replace(written, headers=headers)) is None


def test_a_batch_is_no_longer_than_its_letters_may_be() -> None:
    records = [letter_record(replace(LETTER, offset=offset), 7) for offset in range(2_000)]
    size = len(encode_batch(records)) - len(encode_batch(records[:1]))
    assert size <= sum(map(size_bytes_max, records[1:]))
