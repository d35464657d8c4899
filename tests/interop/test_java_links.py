"""Links with Apache Kafka as their source."""

import asyncio

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.model.limits import Limits
from raylog.model.limits.links import LinkLimits
from tests.harness.cluster import running
from tests.harness.source_transactions import try_transactions
from tests.harness.transactions import transactional
from tests.wire.links import test_recreated, test_share_groups
from tests.wire.links.conftest import link_topics
from tests.wire.links.test_failback import expect_same, keep_source


def create(bootstrap, *topics):
    admin = AdminClient({"bootstrap.servers": bootstrap})
    for future in admin.create_topics([NewTopic(name, 3, 1) for name in topics]).values():
        future.result(30)


def test_kafkas_transaction_coordinators_answer_as_links_need_it(kafka):
    create(kafka.bootstrap, "tried")
    asyncio.run(try_transactions(kafka.bootstrap, "tried"))


def test_kafka_follows_a_topic_that_was_promoted(kafka, tmp_path):
    create(kafka.bootstrap, "kept")
    with running(tmp_path) as target:
        keep_source(target, link_topics(target, kafka.bootstrap, "kept"), "kept")
        plain, producer = Producer({"bootstrap.servers": target.bootstrap}), transactional(target.bootstrap)
        for number in range(4):
            producer.begin_transaction()
            for each in (plain, producer):
                each.produce("kept", str(number), partition=0)
                each.produce("kept", str(number), partition=0)
                each.flush(20)
            if number % 2:
                producer.commit_transaction(20)
            else:
                producer.abort_transaction(20)
        [found] = expect_same(kafka, target, "kept")
        assert [int(value) for _, _, _, value, _ in found] == [0, 0, 1, 1, 1, 1, 2, 2, 3, 3, 3, 3]


def test_an_exactly_once_application_is_restarted_with_this_clusters_address(kafka, java, tmp_path):
    create(kafka.bootstrap, "moving-in", "moving-out")
    with running(tmp_path) as target:
        link_topics(target, kafka.bootstrap, "moving-.*")
        create(target.bootstrap, "moving-own")
        java("Moving", kafka.bootstrap, target.bootstrap)


def test_kafka_streams_goes_on_here_where_it_was(kafka, java, tmp_path):
    """With its repartition and changelog topics, which are linked like the others."""
    java("Clients", kafka.bootstrap, "streams-exactly-once")
    with running(tmp_path) as target:
        link_topics(target, kafka.bootstrap, "java-streams-.*")
        java("Clients", target.bootstrap, "streams-moved")


def test_a_topic_that_kafka_creates_again_is_not_mixed_into_the_copy(kafka, tmp_path):
    test_recreated.create(kafka, "again")
    test_recreated.write(kafka, "again", "old", 10)
    with running(tmp_path) as target:
        link = link_topics(target, kafka.bootstrap, "again")
        test_recreated.until_copied(target, "again", 10)
        test_recreated.recreate(kafka, "again")
        test_recreated.expect_fault(target, link, "again")


@pytest.mark.parametrize("moves", [test_share_groups.promote_and_fail_back, test_share_groups.start_here_and_move_back])
def test_a_share_group_keeps_its_waiting_records(kafka, tmp_path, moves):
    test_recreated.create(kafka, moves.__name__, "delete")
    with running(tmp_path, limits=Limits(links=LinkLimits(report_s=0.05, look_s=0.5, quiet_s=0.1))) as target:
        moves(kafka, target, moves.__name__)
