"""IncrementalAlterConfigs as the controller decides it."""

from dataclasses import replace
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from raylog.controller.admin.configs import alter_configs
from raylog.controller.admin.topics import Refused, add_partitions, create_topic
from raylog.controller.metadata.records import (
    BrokerRegistered,
    BrokersConfigured,
    BrokerSettingChanged,
    LeaderAdded,
    TopicConfigured,
    TopicCreated,
)
from raylog.controller.metadata.state import MetadataState
from raylog.controller.placement.rules import ClusterRules
from raylog.model.admin import ConfigAlteration, ConfigChange, NewTopic

RULES = ClusterRules(wal_classes=("file", "object"), default_wal="file", leaders_per_class=1, topic_partitions_max=9)
TOPIC = UUID(int=5)
SET, DELETE, APPEND, SUBTRACT = range(4)


@pytest.fixture
def state():
    state = MetadataState()
    for record in (
        BrokerRegistered(node_id="a", broker_id=7, host="a", port=1),
        LeaderAdded(leader_id=1, wal_class="file"),
        TopicCreated(topic_id=TOPIC, name="orders", configs={"cleanup.policy": "compact"}, leaders=(1,)),
    ):
        state.apply(record)
    return state


def alter(state, key, op, value, name="orders", resource_type=2):
    changes = (ConfigChange(key=key, op=op, value=value),)
    return alter_configs(state, RULES, ConfigAlteration(resource_type=resource_type, name=name, changes=changes))


def test_no_request_starts_more_dedicated_leaders_than_the_nodes_may_have(state):
    rules, dedicated = replace(RULES, node_dedicated_max=2), {"raylog.leader": "dedicated"}
    for record in create_topic(
        state, rules, NewTopic(name="own", partitions=2, configs=dedicated), UUID(int=6)
    ).records:
        state.apply(record)
    change = ConfigChange(key="raylog.leader", op=SET, value="dedicated")
    for request in (
        lambda: create_topic(state, rules, NewTopic(name="more", partitions=1, configs=dedicated), UUID(int=7)),
        lambda: add_partitions(state, rules, "own", 3),
        lambda: alter_configs(state, rules, ConfigAlteration(resource_type=2, name="orders", changes=(change,))),
    ):
        with pytest.raises(Refused, match="node_dedicated_max"):
            request()


def test_a_topics_settings_are_set_deleted_added_to_and_taken_from(state):
    def after(*change):
        [record] = alter(state, *change)
        assert isinstance(record, TopicConfigured) and record.topic_id == TOPIC
        return record.configs

    assert after("retention.ms", SET, "5") == {"cleanup.policy": "compact", "retention.ms": "5"}
    assert after("cleanup.policy", DELETE, None) == {}
    assert after("cleanup.policy", APPEND, "delete") == {"cleanup.policy": "compact,delete"}
    state.apply(TopicConfigured(topic_id=TOPIC, configs={"cleanup.policy": "compact,delete"}))
    assert after("cleanup.policy", SUBTRACT, "compact") == {"cleanup.policy": "delete"}


def test_a_topic_keeps_its_wal_class_unless_its_setting_names_another_one(state):
    def changes(value, op=SET):
        """The class that the topic is to change to, if any. The setting is changed."""
        configured, *others = alter(state, "raylog.wal", op, value)
        for record in (configured, *others):
            state.apply(record)
        return [record.wal_class for record in others]

    assert changes("file") == [], "it is there"
    assert changes("object") == ["object"]
    assert changes(None, DELETE) == ["file"], "the default class"
    assert changes("") == []


def test_what_changes_nothing_writes_nothing(state):
    assert alter(state, "cleanup.policy", SET, "compact") == ()
    assert alter(state, "retention.ms", DELETE, None) == ()
    assert alter(state, "num.partitions", DELETE, None, name="", resource_type=4) == ()


def test_the_clusters_settings_are_one_record(state):
    [record] = alter(state, "num.partitions", SET, "4", name="", resource_type=4)
    assert record == BrokersConfigured(configs={"num.partitions": "4"})


def test_some_settings_are_for_one_broker_only(state):
    name = "sasl.kerberos.min.time.before.relogin"
    [record] = alter(state, name, SET, "30000", name="7", resource_type=4)
    assert record == BrokerSettingChanged(broker_id=7, name=name, value="30000")
    assert alter(state, name, SET, "30000", name="1000007", resource_type=4) == (record,)
    with pytest.raises(Refused, match="for one broker") as refused:
        alter(state, name, SET, "30000", name="", resource_type=4)
    assert refused.value.code is ErrorCode.invalid_request


def test_a_brokers_own_settings_are_kept_apart_and_count_for_all_where_raylog_acts_on_them(state):
    cluster = {"num.partitions": "4", "num.io.threads": "5"}
    state.apply(BrokersConfigured(configs=cluster))
    for name in ("num.partitions", "num.io.threads"):
        [record] = alter(state, name, SET, "6", name="7", resource_type=4)
        assert record == BrokerSettingChanged(broker_id=7, name=name, value="6")
        state.apply(record)
        assert alter(state, name, SET, "6", name="7", resource_type=4) == ()
    assert state.broker_configs == cluster
    assert RULES.merged_broker_configs(state) == {"num.partitions": "6", "num.io.threads": "5"}

    assert alter(state, "log.cleaner.threads", DELETE, None, name="7", resource_type=4) == ()
    [record] = alter(state, "num.partitions", DELETE, None, name="7", resource_type=4)
    state.apply(record)
    assert RULES.merged_broker_configs(state) == cluster


def test_of_several_brokers_values_the_last_one_set_counts(state):
    state.apply(BrokerRegistered(node_id="b", broker_id=8, host="b", port=1))
    for broker, value in (("7", "2"), ("8", "3"), ("7", "4")):
        for record in alter(state, "num.partitions", SET, value, name=broker, resource_type=4):
            state.apply(record)
    assert RULES.merged_broker_configs(state) == {"num.partitions": "4"}


@pytest.mark.parametrize(
    ("change", "options", "code"),
    [
        (("colour", SET, "red"), {}, ErrorCode.invalid_config),
        (("retention.ms", SET, "soon"), {}, ErrorCode.invalid_config),
        (("retention.ms", SET, None), {}, ErrorCode.invalid_config),
        (("retention.ms", APPEND, "5"), {}, ErrorCode.invalid_config),
        (("retention.ms", 4, "5"), {}, ErrorCode.invalid_request),
        (("raylog.wal", SET, "tape"), {}, ErrorCode.invalid_config),
        (("retention.ms", SET, "5"), {"name": "nowhere"}, ErrorCode.unknown_topic_or_partition),
        (("num.fridges", SET, "5"), {"name": "", "resource_type": 4}, ErrorCode.invalid_request),
        (("num.partitions", SET, "0"), {"name": "", "resource_type": 4}, ErrorCode.invalid_request),
        (("num.partitions", SET, "5"), {"name": "8", "resource_type": 4}, ErrorCode.broker_id_not_registered),
        (("num.partitions", SET, "5"), {"name": "x", "resource_type": 4}, ErrorCode.invalid_request),
        (("level", SET, "5"), {"name": "7", "resource_type": 8}, ErrorCode.invalid_request),
    ],
)
def test_changes_that_are_refused(state, change, options, code):
    with pytest.raises(Refused) as refusal:
        alter(state, *change, **options)
    assert refusal.value.code is code


def subscribe(state, name="slow", **configs):
    changes = tuple(ConfigChange(key=key.replace("_", "."), op=SET, value=value) for key, value in configs.items())
    for record in alter_configs(state, RULES, ConfigAlteration(resource_type=16, name=name, changes=changes)):
        state.apply(record)
    return state.client_metrics


def test_a_subscription_to_clients_metrics_is_there_while_it_has_settings(state):
    assert subscribe(state, metrics="a.,b.", interval_ms="100", match="client_id=x.*") == {
        "slow": {"metrics": "a.,b.", "interval.ms": "100", "match": "client_id=x.*"}
    }
    for key in ("metrics", "interval.ms", "match"):
        for record in alter(state, key, DELETE, None, name="slow", resource_type=16):
            state.apply(record)
    assert state.client_metrics == {}


@pytest.mark.parametrize(
    ("name", "configs", "code"),
    [
        ("", {"metrics": "*"}, ErrorCode.invalid_request),
        ("s", {"colour": "red"}, ErrorCode.invalid_request),
        ("s", {"interval_ms": "99"}, ErrorCode.invalid_request),
        ("s", {"interval_ms": "x"}, ErrorCode.invalid_config),
        ("s", {"match": "colour=red"}, ErrorCode.invalid_config),
        ("s", {"match": "client_id="}, ErrorCode.invalid_config),
        ("s", {"match": "client_id=("}, ErrorCode.invalid_config),
    ],
)
def test_subscriptions_are_refused_with_the_codes_of_kafka_4_1(state, name, configs, code):
    with pytest.raises(Refused) as refusal:
        subscribe(state, name, **configs)
    assert refusal.value.code is code
