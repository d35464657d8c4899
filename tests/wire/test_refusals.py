"""Clients that request resources that are forbidden or do not exist."""

import logging

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    ResourcePatternType,
    ResourceType,
)

from tests.harness.cluster import PATIENCE_S, running
from tests.kafka_answers.asking import Asker
from tests.kafka_answers.recorded import BROKER_SETTINGS, SITUATIONS, asked, differences, kept, prepare

from .test_confluent import produce

pytestmark = pytest.mark.long


def test_a_consumer_learns_that_it_may_no_longer_read_a_topic_and_continues_with_others(tmp_path):
    with running(tmp_path, broker_configs={"allow.everyone.if.no.acl.found": "true"}) as cluster:
        for topic in ("closed", "open"):
            produce(cluster, topic, [b"first"])
        logged = []
        log = logging.Logger("consumer")
        log.addFilter(lambda record: logged.append(record.getMessage()))
        consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "g"}, logger=log)
        consumer.assign([TopicPartition(topic, 0, 0) for topic in ("closed", "open")])
        assert {consumer.poll(PATIENCE_S).topic() for _ in range(2)} == {"closed", "open"}

        nobody = AclBinding(
            ResourceType.TOPIC,
            "closed",
            ResourcePatternType.LITERAL,
            "User:*",
            "*",
            AclOperation.READ,
            AclPermissionType.DENY,
        )
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
        (made,) = admin.create_acls([nobody]).values()
        made.result(PATIENCE_S)
        refused = consumer.poll(PATIENCE_S)
        assert (refused.topic(), refused.error().name()) == ("closed", "TOPIC_AUTHORIZATION_FAILED")
        produce(cluster, "open", [b"later"])
        while (message := consumer.poll(PATIENCE_S)).error():
            assert message.topic() == "closed"
        assert message.value() == b"later"
        consumer.close()
        assert not [line for line in logged if "parse failure" in line]


ON_PURPOSE = {
    (3, "brokers.port"): "Each server has its own.",
    (3, "cluster_id"): "The same.",
    (18, "finalized_features"): "Who is to go elsewhere may know them.",
    (18, "supported_features"): "The same.",
    (30, "results.error_code"): "Kafka has an unknown error for an ACL with an unknown type of pattern.",
    (33, "responses.error_code"): "Both the topic and the setting are unknown, and each is a right answer.",
    (51, "results.error_code"): "The same of the user and the number of iterations.",
    (61, "topics.partitions.error_message"): "The code says it all.",
    (75, "topics.topic_authorized_operations"): "Nobody may do anything with a topic that is not there.",
    (76, "error_code"): "Members join again, as those of consumer groups do.",
    (92, "error_code"): "Setting offsets makes a group in Kafka even if it sets none.",
    (92, "responses"): "The same.",
    (93, "error_code"): "Kafka has no plugin for this by default.",
}
"""The known differences between the responses, by API key and field."""


def test_errors_have_the_values_that_kafka_sends(tmp_path):
    with running(tmp_path, broker_configs={"allow.everyone.if.no.acl.found": "true", **BROKER_SETTINGS}) as cluster:
        client = Asker(cluster.bootstrap, ids=prepare({"bootstrap.servers": cluster.bootstrap}))
        kafkas, found = kept(), {}
        for situation in ("gone", "wrong"):
            for api in asked(situation):
                answer = client.ask(*api, SITUATIONS[situation][1])
                for place, values in differences(kafkas.get((situation, *api), answer), answer).items():
                    if not any(api[0] == key and place.startswith(known) for key, known in ON_PURPOSE):
                        found[situation, *api, place] = values
        assert found == {}
