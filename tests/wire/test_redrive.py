"""A redrive returns each dead letter to its original topic exactly once."""

import json
from collections import Counter
from dataclasses import replace
from random import Random
from typing import Any
from unittest.mock import patch
from uuid import UUID

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from raylog.client.cluster import Cluster
from raylog.client.redrive import queue as reading
from raylog.client.redrive.sender import ROUNDS, send_back
from raylog.client.topic_identity import TopicIdentity
from raylog.client.transactional_producer import TransactionalProducer
from raylog.protocol.batches.dead_letters import DeadLetter, letter_record
from raylog.protocol.batches.records import Record
from tests.harness.command import run_command
from tests.harness.console import Browser, running_console
from tests.harness.transactions import wait_for_markers

pytestmark = pytest.mark.long

RECORD = Record(key=b"key", value=b"value", timestamp_ms=1_700_000_000_000, headers=(("trace", b"1"),))


@pytest.fixture
def cluster(shared_cluster: Any, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setenv("RAYLOG_BOOTSTRAP_SERVER", shared_cluster.bootstrap)
    return shared_cluster


@pytest.fixture
def redrive(cluster: Any, capfd: pytest.CaptureFixture[str]) -> Any:
    def run(group: str, queue: str, *arguments: str) -> Any:
        return json.loads(run_command(capfd, "groups", "redrive", group, "--from", queue, "--json", *arguments))

    return run


def write(cluster: Any, topic: str, *letters: DeadLetter | Record, partition: int = 0) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for letter in letters:
        record = letter if isinstance(letter, Record) else letter_record(letter, now_ms=7)
        producer.produce(topic, record.value, record.key, partition, headers=list(record.headers))
    assert producer.flush(30) == 0


def read(cluster: Any, topic: str, partition: int = 0) -> list[Record]:
    """Return all committed records of a partition."""
    wait_for_markers(cluster.bootstrap)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "reader", "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, partition, 0)])
    found: list[Record] = []
    while (message := consumer.poll(20)) is not None and message.error() is None:
        found.append(Record(key=message.key(), value=message.value(), headers=tuple(message.headers() or ())))
    assert message is not None
    consumer.close()
    return found


def back(record: Record, rounds: int = 1) -> Record:
    return replace(record, timestamp_ms=-1, headers=(*record.headers, (ROUNDS, str(rounds).encode())))


def letter(topic: str, group: str, offset: int = 0, **values: Any) -> DeadLetter:
    found = DeadLetter(
        topic=topic, partition=1, offset=offset, group_id=group, deliveries=5, reason="It was bad.", record=RECORD
    )
    return replace(found, **values)


def test_records_are_redriven_unchanged_and_once(cluster: Any, new_topic: Any, redrive: Any) -> None:
    topic, queue = new_topic(partitions=2), new_topic()
    write(cluster, topic, Record(value=b"only named"), partition=1)
    ours = letter(topic, "workers", 10)
    write(
        cluster,
        queue,
        ours,
        letter(topic, "others", 11),
        Record(value=b"no letter"),
        letter(topic, "workers", 0, record=None),
        ours,
        letter(topic, "workers", 99, record=None),
        letter("gone", "workers", 12),
    )
    planned = redrive("workers", queue, "--dry-run")
    assert planned["sent"] == {topic: 2}
    assert [(each["offset"], each["reason"]) for each in planned["left"]] == [
        (5, "The dead letter contains no copy of the original record, which has been deleted."),
        (6, "There is no topic 'gone', or you are not authorised to see it."),
    ]
    assert redrive("workers", queue) == {**planned, "done": True}
    assert read(cluster, topic, 1) == [Record(value=b"only named"), back(RECORD), back(Record(value=b"only named"))]
    assert redrive("workers", queue)["sent"] == {}
    assert redrive("others", queue)["sent"] == {topic: 1}


def test_a_record_of_a_later_topic_with_the_same_name_is_not_redriven(
    cluster: Any, new_topic: Any, redrive: Any
) -> None:
    topic, queue = new_topic(partitions=2), new_topic()
    earlier, current = UUID(int=7), TopicIdentity.fetch(Cluster.of(cluster.bootstrap, 30, None), topic).topic_id
    records = [Record(value=b"%d" % n) for n in range(3)]
    write(cluster, topic, *records, partition=1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    without_id = letter_record(letter(topic, "workers", 1, record=None), now_ms=7)
    producer.produce(queue, partition=0, headers=list(without_id.headers), timestamp=RECORD.timestamp_ms)
    assert producer.flush(30) == 0
    write(
        cluster,
        queue,
        letter(topic, "workers", 0, record=None, topic_id=earlier),
        letter(topic, "workers", 2, record=None, topic_id=earlier),
        letter(topic, "workers", 2, record=None, topic_id=current),
        letter(topic, "workers", 2, record=None),  # a duplicate from before an upgrade
        letter(topic, "workers", 9, topic_id=earlier),
        letter(topic, "workers", 9, topic_id=current),
    )
    left = redrive("workers", queue)["left"]
    assert sorted(each["offset"] for each in left) == [0, 1, 2]
    assert all("created again" in each["reason"] for each in left)
    assert read(cluster, topic, 1)[3:] == [back(records[2]), back(RECORD), back(RECORD)]


def test_originals_are_read_in_batches(cluster: Any, new_topic: Any, redrive: Any) -> None:
    topic, queue = new_topic(partitions=2), new_topic()
    write(cluster, topic, *(Record(value=b"%d" % n) for n in range(3000)), partition=1)
    offsets = [2999, *Random(1).sample(range(600), 300)]
    write(cluster, queue, *(letter(topic, "workers", n, record=None) for n in [*offsets, -1, 3000]))
    with patch.object(
        reading.RecordReader, "records", autospec=True, side_effect=reading.RecordReader.records
    ) as reads:
        answer = redrive("workers", queue)
    assert sum(call.args[1] == topic for call in reads.call_args_list) == 2, "one pass on each side of the gap"
    assert [each["offset"] for each in answer["left"]] == [301, 302]
    assert read(cluster, topic, 1)[3000:] == [back(Record(value=b"%d" % n)) for n in offsets]


def test_progress_is_reported_after_each_batch(cluster: Any, new_topic: Any) -> None:
    topic, queue = new_topic(partitions=2), new_topic()
    write(cluster, queue, *(letter(topic, "workers", n) for n in range(10)))
    seen: list[tuple[int, int]] = []
    with patch.object(reading, "_RECORDS", 4):
        send_back(Cluster.of(cluster.bootstrap, 30, None), queue, "workers", on_progress=lambda *at: seen.append(at))
    assert seen == [(0, 10), (4, 10), (8, 10), (10, 10)]


def test_a_name_that_matches_nothing_fails_and_changes_nothing(
    cluster: Any, new_topic: Any, redrive: Any, capfd: pytest.CaptureFixture[str]
) -> None:
    topic, queue = new_topic(partitions=2), new_topic(partitions=2)
    write(cluster, topic, RECORD)
    write(cluster, queue, letter(topic, "workers"), letter(topic, "others"))
    for arguments, sentence in [
        ("wrokers", "There is no group 'wrokers'"),
        (f"wrokers --from {queue}", "There is no group 'wrokers'"),
        ("workers --from nowhere", "There is no topic 'nowhere'"),
        (f"workers --from {topic}", f"No record of topic '{topic}' is a dead letter"),
        (f"workers --from {queue} --letter 7:1", "has no partition 7: it has 0 to 1"),
        (f"workers --from {queue} --letter 0:0 --letter 0:9", "has no dead letter of group 'workers' at 0:9"),
        (f"workers --from {queue} --letter 0:1", "has no dead letter of group 'workers' at 0:1"),
    ]:
        assert sentence in run_command(capfd, "groups", "redrive", *arguments.split(), fails=True)
    assert "wrokers" not in run_command(capfd, "groups", "list")
    assert redrive("workers", queue)["sent"] == {topic: 1}


def test_an_existing_group_with_an_empty_queue_is_no_error(
    new_topic: Any, redrive: Any, capfd: pytest.CaptureFixture[str]
) -> None:
    run_command(capfd, "groups", "reset-offsets", "idle", "--topic", new_topic(), "--to", "earliest")
    assert redrive("idle", new_topic())["sent"] == {}
    assert "has no dead-letter topic" in run_command(capfd, "groups", "redrive", "idle", fails=True)


def test_selected_letters_can_be_redriven_individually(cluster: Any, new_topic: Any, redrive: Any) -> None:
    topic, queue = new_topic(partitions=2), new_topic()
    write(cluster, queue, *(letter(topic, "workers", n, record=replace(RECORD, value=b"%d" % n)) for n in range(4)))
    assert redrive("workers", queue, "--letter", "0:2")["sent"] == {topic: 1}
    assert redrive("workers", queue, "--letter", "0:2", "--letter", "0:0")["sent"] == {topic: 1}
    assert redrive("workers", queue)["sent"] == {topic: 2}
    assert [record.value for record in read(cluster, topic, 1)] == [b"2", b"0", b"1", b"3"]


def test_the_console_shows_letters_and_redrives_them(cluster: Any, new_topic: Any) -> None:
    topic, queue = new_topic(partitions=2), new_topic()
    write(cluster, queue, *(letter(topic, "<b>", 50 + n, record=RECORD if n else None) for n in range(4)))
    with running_console(cluster.bootstrap) as address:
        browser = Browser(address)
        browser.session()
        path = "/groups/<b>/letters"
        assert "There is no group" in browser.ask("GET", path, fails=400)
        rows = browser.ask("GET", path, **{"from": queue})["rows"]
        assert [(row["offset"], row["of"], row["value"] and row["value"]["text"]) for row in rows] == [
            (n, [1, 50 + n], "value" if n else None) for n in range(4)
        ]
        assert browser.ask("POST", path, {"from": queue, "letters": [[0, 2]]})["sent"] == {topic: 1}
        assert [row["offset"] for row in browser.ask("GET", path, **{"from": queue})["rows"]] == [0, 1, 3]
        assert "[partition, offset] pairs" in browser.ask("POST", path, {"from": queue, "letters": [[0]]}, fails=400)
        assert browser.ask("POST", path, {"from": queue})["sent"] == {topic: 2}


def test_a_record_that_reaches_the_redrive_limit_stays_in_the_queue(cluster: Any, new_topic: Any, redrive: Any) -> None:
    topic, queue = new_topic(partitions=2), new_topic()
    write(
        cluster,
        queue,
        letter(topic, "workers", record=back(RECORD, 2)),
        letter(topic, "workers", 1, record=back(RECORD)),
    )
    answer = redrive("workers", queue, "--rounds-max", "2")
    assert answer["sent"] == {topic: 1}
    assert answer["left"] == [{"partition": 0, "offset": 0, "reason": "The record has already been redriven 2 times."}]
    assert read(cluster, topic, 1) == [back(RECORD, 2)]
    assert redrive("workers", queue)["sent"] == {topic: 1}, "it still waits for somebody who allows more"


def test_a_record_that_its_topic_refuses_does_not_block_others(cluster: Any, new_topic: Any, redrive: Any) -> None:
    topic, queue = new_topic(partitions=2, **{"max.message.bytes": "50000"}), new_topic()
    large = replace(RECORD, value=Random(1).randbytes(100_000))
    write(cluster, queue, *(letter(topic, "workers", n, record=large if n == 3 else RECORD) for n in range(7)))
    answer = redrive("workers", queue)
    assert answer["sent"] == {topic: 6}
    assert [each["offset"] for each in answer["left"]] == [3]
    assert "size" in answer["left"][0]["reason"]
    assert read(cluster, topic, 1) == [back(RECORD)] * 6


def test_each_letter_is_redriven_once_despite_repeated_interruptions(
    cluster: Any, new_topic: Any, redrive: Any
) -> None:
    topic, queue = new_topic(partitions=2), new_topic(partitions=2)
    for partition in range(2):
        records = [replace(RECORD, value=b"%d" % n) for n in range(partition, 30, 2)]
        letters = [letter(topic, "workers", n, partition=0, record=record) for n, record in enumerate(records)]
        write(cluster, queue, *letters, partition=partition)
    commit, calls = TransactionalProducer.commit, Counter[str]()

    def cut_off(self: TransactionalProducer, *arguments: Any) -> None:
        calls["all"] += 1
        if calls["all"] % 3 == 1:
            raise KeyboardInterrupt  # before anything was written
        commit(self, *arguments)
        if calls["all"] % 3 == 0:
            raise KeyboardInterrupt  # after the commit, before the caller learns that it succeeded

    with patch.object(reading, "_RECORDS", 4), patch.object(TransactionalProducer, "commit", cut_off):
        while len(found := read(cluster, topic)) < 30:
            with pytest.raises((SystemExit, KeyboardInterrupt, AssertionError)):
                redrive("workers", queue)
    assert Counter(record.value for record in found) == Counter(b"%d" % n for n in range(30))


def write_transactions(cluster: Any, topic: str, *letters: DeadLetter) -> None:
    """Write each letter in its own transaction, so that letters and markers alternate."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": topic})
    producer.init_transactions(30)
    for each in letters:
        record = letter_record(each, now_ms=7)
        producer.begin_transaction()
        producer.produce(topic, record.value, record.key, 0, headers=list(record.headers))
        producer.commit_transaction(30)
    wait_for_markers(cluster.bootstrap)


def progress(cluster: Any, queue: str) -> tuple[int, str]:
    """Return the offset and metadata that redrives of the group "workers" have committed."""
    with reading.LetterQueue(Cluster.of(cluster.bootstrap, 30, None), queue, "workers") as letters:
        settled = letters.settled()[0]
    return settled.begin, settled.metadata


def test_transaction_markers_leave_no_gaps(cluster: Any, new_topic: Any, redrive: Any) -> None:
    topic, queue = new_topic(partitions=2), new_topic()
    write_transactions(cluster, queue, *(letter(topic, "workers", n) for n in range(5)))
    assert redrive("workers", queue, "--letter", "0:0", "--letter", "0:8")["sent"] == {topic: 2}
    assert redrive("workers", queue, "--letter", "0:2")["sent"] == {topic: 1}
    assert progress(cluster, queue) == (3, "settled:7-8"), "markers between pending letters take no space"
    assert redrive("workers", queue)["sent"] == {topic: 2}
    assert progress(cluster, queue) == (9, "")


def test_gaps_that_were_committed_at_markers_are_closed(cluster: Any, new_topic: Any, redrive: Any) -> None:
    topic, queue = new_topic(partitions=2), new_topic()
    write_transactions(cluster, queue, *(letter(topic, "workers", n) for n in range(3)))
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "workers.redrive"})
    consumer.commit(offsets=[TopicPartition(queue, 0, 1, metadata="settled:2,4")], asynchronous=False)
    consumer.close()
    assert redrive("workers", queue)["sent"] == {}
    assert progress(cluster, queue) == (5, "")


def test_deleted_letters_leave_no_gaps(cluster: Any, new_topic: Any, redrive: Any) -> None:
    topic, queue = new_topic(partitions=2), new_topic()
    write(cluster, queue, *(letter(topic, "workers", n) for n in range(3)))
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    (deletion,) = admin.delete_records([TopicPartition(queue, 0, 2)]).values()
    deletion.result(30)
    assert redrive("workers", queue)["sent"] == {topic: 1}
    assert progress(cluster, queue) == (3, "")
