"""Share groups (KIP-932) over the wire: sessions, many members, transactions, tools, kills and moves."""

import json
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from typing import Any
from unittest.mock import patch

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from kio.schema.errors import ErrorCode

from raylog.gateway.clients.connection import ClientConnection
from raylog.gateway.fetch.share_sessions import ShareSessions
from raylog.gateway.handlers import share_fetch
from raylog.model.errors import InvalidError
from raylog.protocol.internal.versions import Api
from raylog.protocol.messages import request_types
from raylog.protocol.values import ms
from tests.harness.command import run_command
from tests.harness.group_connection import Connection
from tests.harness.load import assert_eventually, until
from tests.harness.share_member import ACCEPT, REJECT, RELEASE, RENEW, ShareMember, accepted, deliveries
from tests.wire.share_groups.steps import acquire, numbered, offsets, produce


def test_a_member_reads_and_acknowledges(cluster, make_topic, new_group, join) -> None:
    topic = make_topic(cluster)(1)
    produce(cluster, topic, numbered(10))
    member = join(new_group(), topic)
    records = acquire(member)
    assert [(value, count) for _, _, count, value in records] == [(value, 1) for value in numbered(10)]
    produce(cluster, topic, numbered(5, 10))
    assert offsets(acquire(member, (0, 0, 9, ACCEPT))) == [*range(10, 15)]
    assert member.codes((0, 10, 14, ACCEPT, RELEASE, ACCEPT, REJECT, ACCEPT)) == [ErrorCode.none]
    assert [(offset, count) for _, offset, count, _ in acquire(member)] == [(11, 2)]


def test_a_fetch_over_its_quota_acknowledges_but_acquires_nothing(cluster, make_topic, new_group, join) -> None:
    topic = make_topic(cluster)(1)
    produce(cluster, topic, numbered(5))
    member = join(new_group(), topic)
    assert offsets(acquire(member)) == [*range(5)]
    produce(cluster, topic, numbered(5, 5))
    with patch.object(ClientConnection, "admit_fetch", return_value=False):
        ((partition,),) = (each.partitions for each in member.fetch_answer((0, 0, 4, ACCEPT)).responses)
    assert (partition.acknowledge_error_code, partition.acquired_records) == (0, ())
    assert [(offset, count) for _, offset, count, _ in acquire(member)] == [(offset, 1) for offset in range(5, 10)]


def test_only_a_sessions_first_response_lists_partitions_without_records(cluster, make_topic, new_group, join) -> None:
    member = join(new_group(), make_topic(cluster)(2))
    first, second = (member.fetch_answer(max_wait=ms(0)) for _ in range(2))
    assert [part.partition_index for topic in first.responses for part in topic.partitions] == [0, 1]
    assert second.responses == ()
    assert member.fetch_answer(max_wait=ms(0)).acquisition_lock_timeout == ms(30_000)


@pytest.mark.parametrize("batch_records", [1, 30])
def test_new_records_fill_up_a_redelivery(cluster, make_topic, new_group, join, batch_records) -> None:
    topic = make_topic(cluster)(1)
    produce(cluster, topic, numbered(30), **{"batch.num.messages": batch_records})
    member, strict = join(new_group(), topic), {"max_records": 10, "share_acquire_mode": 1}
    assert offsets(acquire(member, **strict)) == [*range(10)]
    assert member.codes((0, 0, 9, *[ACCEPT, RELEASE] * 5)) == [ErrorCode.none]
    assert offsets(acquire(member, **strict)) == [1, 3, 5, 7, 9, 10, 11, 12, 13, 14]


def test_acquired_ranges_have_the_members_batch_size(cluster, make_topic, new_group, join) -> None:
    topic = make_topic(cluster)(1)
    produce(cluster, topic, numbered(5), **{"batch.num.messages": 1})
    (found,) = join(new_group(), topic).fetch_answer(max_wait=ms(15_000), batch_size=2).responses
    ranges = [(each.first_offset, each.last_offset) for each in found.partitions[0].acquired_records]
    assert ranges == [(0, 1), (2, 3), (4, 4)]


def test_an_unknown_group_has_no_offsets_in_the_named_topics(cluster, make_topic) -> None:
    key, connection = Api.DESCRIBE_SHARE_GROUP_OFFSETS, Connection(cluster.bootstrap)
    types = request_types(key, 1)

    def described(topics: Any) -> Any:
        asked = types.DescribeShareGroupOffsetsRequestGroup(group_id="unknown", topics=topics)
        return connection.ask(key, 1, "DescribeShareGroupOffsets", groups=(asked,)).groups[0]

    until(lambda: described(None).error_code is ErrorCode.group_id_not_found, "the coordinator has loaded")
    names = make_topic(cluster)(1), "missing"
    group = described(tuple(types.DescribeShareGroupOffsetsRequestTopic(topic_name=n, partitions=(0,)) for n in names))
    connection.close()
    assert group.error_code is ErrorCode.none
    found = [(part.error_code, part.start_offset) for topic in group.topics for part in topic.partitions]
    assert found == [(ErrorCode.none, -1)] * 2


@pytest.mark.long
def test_sessions_are_numbered_and_end_with_the_connection(cluster, make_topic, new_group, join) -> None:
    topic = make_topic(cluster)(1)
    produce(cluster, topic, numbered(10))
    group = new_group()
    member = join(group, topic)
    assert member.fetch_answer(epoch=1).error_code is ErrorCode.share_session_not_found
    assert member.fetch_answer((0, 0, 0, ACCEPT), epoch=0).error_code is ErrorCode.invalid_request
    assert member.codes(epoch=0) == [ErrorCode.invalid_share_session_epoch]
    assert offsets(acquire(member, epoch=0)) == [*range(10)]
    assert member.fetch_answer(epoch=2).error_code is ErrorCode.invalid_share_session_epoch
    member.fetch((0, 0, 4, ACCEPT), epoch=1)
    assert member.codes((0, 5, 5, ACCEPT), epoch=2) == [
        ErrorCode.none
    ]  # the acknowledgement within the fetch counts once
    other = join(group, topic, 1)
    assert other.fetch() == []
    member.connection.close()
    got: list = []
    until(lambda: got.extend(other.fetch()) or got, "the records are free")
    assert [(offset, count) for _, offset, count, _ in got] == [(offset, 2) for offset in range(6, 10)]
    assert other.codes((0, 6, 6, ACCEPT), epoch=-1) == [ErrorCode.none]
    assert other.codes(epoch=2) == [ErrorCode.share_session_not_found]
    third = join(group, topic)
    assert_eventually(lambda: offsets(third.fetch()) == [7, 8, 9], "the final epoch has freed the rest")


@pytest.mark.long
def test_a_session_that_closes_late_releases_only_its_own_records(cluster, make_topic, new_group, join) -> None:
    topic = make_topic(cluster)(1)
    produce(cluster, topic, numbered(10))
    group = new_group()
    late, member, other = (join(group, topic, gateway) for gateway in (0, 1, 0))
    late.member_id = member.member_id
    assert acquire(late, max_records=4, share_acquire_mode=1) and acquire(member)
    assert late.codes(epoch=-1) == []
    assert offsets(acquire(other)) == [0, 1, 2, 3]
    assert member.codes((0, 4, 9, ACCEPT)) == [ErrorCode.none]
    assert offsets(acquire(other, epoch=0)) == [0, 1, 2, 3], "a new session takes the place of the one before"


@pytest.mark.long
def test_a_member_regains_its_records_when_it_reconnects_after_its_gateway_has_died(
    cluster, make_topic, new_group, join, monkeypatch
) -> None:
    topic = make_topic(cluster)(1)
    produce(cluster, topic, numbered(10))
    member = join(new_group(), topic, 1)
    assert offsets(acquire(member)) == [*range(10)]
    with monkeypatch.context() as patched:  # a killed process sends nothing more
        patched.setattr(ShareSessions, "close", lambda _: None)
        cluster.kill_gateway(1)
    member.connection.close()
    member.connection = Connection(cluster.addresses[1])
    got: list = []
    until(lambda: got.extend(member.fetch(epoch=0)) or got, "the records are free")
    assert [(offset, count) for _, offset, count, _ in got] == [(offset, 2) for offset in range(10)]


@pytest.mark.long
def test_bad_acknowledgements_are_refused_and_change_nothing(cluster, make_topic, new_group, join) -> None:
    topic = make_topic(cluster)(1)
    produce(cluster, topic, numbered(10))
    member = join(new_group(), topic)
    acquire(member)
    bad = [
        [(0, 5, 4, ACCEPT)],
        [(0, 5, 6, ACCEPT), (0, 6, 7, ACCEPT)],
        [(0, 5, 6, ACCEPT), (0, 1, 2, ACCEPT)],
        [(0, 0, 9, ACCEPT, ACCEPT)],
        [(0, 0, 9)],
        [(0, 0, 9, 9)],
    ]
    assert [member.codes(*each) for each in bad] == [[ErrorCode.invalid_request]] * len(bad)
    assert member.codes((0, 5, 10, ACCEPT)) == [ErrorCode.invalid_record_state]
    known, member.topic_id = member.topic_id, None
    assert member.codes((0, 0, 9, ACCEPT)) == [ErrorCode.unknown_topic_id]
    member.topic_id = known
    assert member.codes((0, 0, 9, RENEW)) == [ErrorCode.none]
    assert member.fetch_answer((0, 0, 9, RENEW)).error_code is ErrorCode.invalid_request, "it must not want records"
    nothing = {"max_wait": ms(0), **dict.fromkeys(("min_bytes", "max_bytes", "max_records"), 0)}
    assert member.fetch((0, 0, 9, RENEW), **nothing) == []
    assert member.codes((0, 0, 9, ACCEPT)) == [ErrorCode.none]
    assert member.codes((0, 3, 3, ACCEPT)) == [ErrorCode.none], "what lies before the start does not matter"


@pytest.mark.long
def test_read_committed_groups_get_only_committed_records(cluster, make_topic, new_group, join) -> None:
    topic = make_topic(cluster)(1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": topic, "log_level": 0})
    producer.init_transactions(30)
    for number in range(6):
        producer.begin_transaction()
        for value in numbered(3, 3 * number):
            producer.produce(topic, value)
        producer.commit_transaction(30) if number % 2 else producer.abort_transaction(30)
    producer.begin_transaction()
    producer.produce(topic, b"open")
    producer.flush(30)
    member = join(new_group(share_isolation_level="read_committed"), topic)
    records = acquire(member)
    assert [value for _, _, _, value in records] == [value for number in (1, 3, 5) for value in numbered(3, 3 * number)]
    assert member.fetch(*accepted(records)) == []
    producer.commit_transaction(30)
    assert_eventually(lambda: [value for *_, value in member.fetch()] == [b"open"], "the transaction has ended")


@pytest.mark.long
def test_offsets_are_shown_and_set_by_tools(cluster, make_topic, new_group, join) -> None:
    topic = make_topic(cluster)(1)
    produce(cluster, topic, numbered(10))
    member = join(new_group(), topic)
    acquire(member)
    member.codes((0, 0, 3, ACCEPT))
    connection, group = member.connection, member.group

    def described() -> Any:
        types = request_types(Api.DESCRIBE_SHARE_GROUP_OFFSETS, 1)
        asked = types.DescribeShareGroupOffsetsRequestGroup(group_id=group, topics=None)
        answer = connection.ask(Api.DESCRIBE_SHARE_GROUP_OFFSETS, 1, "DescribeShareGroupOffsets", groups=(asked,))
        return [(part.start_offset, part.lag) for topic in answer.groups[0].topics for part in topic.partitions]

    def altered(offset: int) -> ErrorCode:
        types = request_types(Api.ALTER_SHARE_GROUP_OFFSETS, 0)
        part = types.AlterShareGroupOffsetsRequestPartition(partition_index=0, start_offset=offset)
        topics = (types.AlterShareGroupOffsetsRequestTopic(topic_name=topic, partitions=(part,)),)
        key = Api.ALTER_SHARE_GROUP_OFFSETS
        return connection.ask(key, 0, "AlterShareGroupOffsets", group_id=group, topics=topics).error_code

    assert described() == [(4, 6)]
    assert altered(2) is ErrorCode.non_empty_group
    member.codes(epoch=-1)
    member.beat(-1)
    assert altered(2) is ErrorCode.none
    assert described() == [(2, 8)]
    assert offsets(acquire(join(group, topic))) == [*range(2, 10)]


@pytest.mark.long
def test_a_failed_start_lookup_pauses_while_another_member_reads(cluster, make_topic, new_group, join, monkeypatch):
    failures_at_s, may_succeed, log_offsets = [], threading.Event(), share_fetch.log_offsets

    async def without_partition_1(context, asked):
        kept = {place: at for place, at in asked.items() if place.partition != 1 or may_succeed.is_set()}
        if kept != asked:
            failures_at_s.append(context.services.clock.monotonic())
        return await log_offsets(context, kept)

    monkeypatch.setattr(share_fetch, "log_offsets", without_partition_1)
    topic = make_topic(cluster)(2)
    first = join(new_group(), topic)
    second = join(first.group, topic)
    first.partitions, second.partitions, second.topic_id = [0], [0, 1], first.topic_id
    with ThreadPoolExecutor(2) as pool:
        waiting = pool.submit(first.fetch, max_wait=ms(60_000))
        until(lambda: is_waiting(cluster, first), "the first member waits")
        retrying = pool.submit(second.fetch, max_wait=ms(60_000))
        until(lambda: len(failures_at_s) >= 4, "the second member asks for its start again and again")
        may_succeed.set()
        produce(cluster, topic, numbered(10))
        assert offsets(waiting.result())[0] == 0
        assert retrying.result()
    assert min(after - before for before, after in pairwise(failures_at_s)) > 0.09, "each retry follows a pause"


def is_waiting(cluster, member) -> bool:
    parts = [cluster.leader(leader_id)._parts for leader_id in cluster.leader_ids]
    cores = [core for each in parts for core in each.coordinators.groups.cores().values()]
    groups = [core.groups[member.group] for core in cores if member.group in core.groups]
    return any(holder.startswith(member.member_id) for group in groups for holder in list(group.waiting))


@pytest.mark.long
def test_a_released_record_reaches_a_member_that_waits(cluster, make_topic, new_group, join) -> None:
    topic = make_topic(cluster)(1)
    produce(cluster, topic, numbered(3))
    first = join(new_group(), topic)
    assert offsets(acquire(first)) == [0, 1, 2]
    second = join(first.group, topic, 1)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(second.fetch, max_wait=ms(60_000))
        until(lambda: is_waiting(cluster, second), "the second member waits")
        assert first.codes((0, 1, 1, RELEASE)) == [ErrorCode.none]
        assert [(offset, count) for _, offset, count, _ in waiting.result()] == [(1, 2)]
        waiting = pool.submit(second.fetch, max_wait=ms(60_000))
        until(lambda: is_waiting(cluster, second), "the second member waits again")
        produce(cluster, topic, numbered(1, 3))
        assert offsets(waiting.result()) == [3]


@pytest.mark.long
def test_commands_support_groups_of_every_kind(cluster, make_topic, new_group, join, capfd, monkeypatch) -> None:
    monkeypatch.setenv("RAYLOG_BOOTSTRAP_SERVER", cluster.bootstrap)

    def groups(*arguments: str) -> Any:
        return json.loads(run_command(capfd, "groups", *arguments, "--json"))

    topic = make_topic(cluster)(1)
    produce(cluster, topic, numbered(10))
    consumer = Consumer(
        {"bootstrap.servers": cluster.bootstrap, "group.id": "k848", "group.protocol": "consumer", "log_level": 0}
    )
    consumer.subscribe([topic])
    until(lambda: consumer.poll(0.1) or consumer.assignment(), "the consumer has its partition")
    consumer.commit(offsets=[TopicPartition(topic, 0, 7)], asynchronous=False)
    member = join(new_group(), topic)
    acquire(member)
    member.codes((0, 1, 5, ACCEPT))
    group = member.group
    listed = {row["group"]: row for row in groups("list")}
    assert [(listed[name]["protocol"], listed[name]["state"], listed[name]["lag"]) for name in ("k848", group)] == [
        ("consumer", "stable", 3),
        ("share", "stable", 5),
    ]
    for described, committed, lag in zip(groups("describe", "k848", group), (7, 0), (3, 5), strict=True):
        (shown,), (offset,) = described["members"], described["offsets"]
        assert shown["partitions"] == [{"topic": topic, "partition": 0}]
        assert (offset["committed"], offset["end"], offset["lag"]) == (committed, 10, lag)
        assert offset["lag_seconds"] > 0
    consumer.close()

    move = ("reset-offsets", group, "--all-topics", "--to")
    assert "Stop its consumers first" in run_command(capfd, "groups", *move, "earliest", fails=True)
    member.codes(epoch=-1)
    member.beat(-1)
    (planned,) = groups(*move, "latest", "--dry-run")
    assert (planned["before"], planned["after"], planned["done"]) == (0, 10, False)
    assert [groups(*move, to)[0]["after"] for to in ("latest", "PT1H", "PT0S", "4")] == [10, 0, 10, 4]
    assert offsets(acquire(join(group, topic))) == [*range(4, 10)]
    assert "Stop its consumers first" in run_command(capfd, "groups", "delete", group, "--yes", fails=True)


class Reader(threading.Thread):
    """A member that fetches records until it is stopped, and acknowledges them with its next request. It reconnects
    when its connection is lost."""

    def __init__(self, cluster, group, topic, at) -> None:
        super().__init__(daemon=True)
        self.cluster, self.group, self.topic, self.at = cluster, group, topic, at
        self.seen: Counter = Counter()
        self.stopped = threading.Event()
        self.start()

    def run(self) -> None:
        while not self.stopped.is_set():
            member = ShareMember(self.cluster.addresses[self.at], self.group, self.topic)
            records: list = []
            try:
                member.join()
                while not self.stopped.is_set():
                    answer = member.fetch_answer(*accepted(records))
                    if answer.error_code is not ErrorCode.none:
                        break
                    records = self._note(answer)
                member.fetch_answer(*accepted(records), epoch=-1)
            except OSError, InvalidError:
                continue
            finally:
                member.connection.close()

    def _note(self, answer) -> list:
        records = [
            (part.partition_index, offset, 1, b"")
            for topic in answer.responses
            for part in topic.partitions
            for offset, _ in deliveries(part)
        ]
        self.seen.update((at, offset) for at, offset, _, _ in records)
        return records

    def stop(self) -> Reader:
        self.stopped.set()
        self.join(30)
        return self


@pytest.mark.long
def test_many_members_share_a_partition_while_its_leaders_die_and_it_moves(cluster, make_topic, new_group) -> None:
    topic = make_topic(cluster)(1)
    group = new_group()
    readers = [Reader(cluster, group, topic, at % 2) for at in range(5)]
    sent = 0

    def send(count: int) -> None:
        nonlocal sent
        produce(cluster, topic, numbered(count, sent))
        sent += count

    def all_seen() -> bool:
        return len(set().union(*(reader.seen for reader in readers))) == sent

    send(2_000)
    assert_eventually(all_seen, "all records are read")
    assert sum((reader.seen for reader in readers), Counter()) == Counter({(0, offset): 1 for offset in range(sent)})
    for leader in cluster.leader_ids:
        cluster.kill_leader(leader)
        send(500)
    assert_eventually(all_seen, "all records are read after the kills")
    leader = cluster.leader_of(topic, 0)
    cluster.move({(topic, 0): next(other for other in cluster.leader_ids if other != leader)})
    send(500)
    assert_eventually(all_seen, "all records are read after the move")
    for reader in readers:
        reader.stop()


@pytest.mark.long
def test_an_outage_drains_in_batches_and_a_new_record_does_not_wait(cluster, make_topic, new_group, join) -> None:
    topic = make_topic(cluster)(1)
    produce(cluster, topic, numbered(600))
    member = join(new_group(share_delivery_count_limit="3"), topic)
    for _ in range(2):
        failed = []
        while len(failed) < 600:
            failed += acquire(member, max_records=600)
        assert member.codes((0, 0, 599, RELEASE)) == [ErrorCode.none]
    produce(cluster, topic, [b"new"])
    batches = [[]]
    while sum(map(len, batches)) < 601:
        batches.append(acquire(member, *accepted(batches[-1]), max_records=100))
    assert [offsets(batch) for batch in batches[1:3]] == [[0], [600]] and len(batches) < 25
