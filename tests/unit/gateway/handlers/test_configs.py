"""Settings as admin tools see and change them."""

import asyncio
from unittest.mock import patch

import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.handlers import configs
from raylog.model.admin import ConfigChange
from raylog.model.ids import VIRTUAL_ID_STEP, BrokerId
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS, THROTTLES
from raylog.model.settings.topic_config import TOPIC_CONFIGS
from raylog.protocol.messages import request_types
from tests.unit.gateway.handlers.conftest import broker_settings

DESCRIBE, ALTER, INCREMENTAL, LIST = 32, 33, 44, 74
TOPIC, BROKER, CLIENT_METRICS, GROUP = 2, 4, 16, 32
SET = 0


async def describe(desk, version: int, *resources, synonyms: bool = False, documentation: bool = False):
    types = request_types(DESCRIBE, version)
    asked = tuple(
        types.DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=keys)
        for kind, name, keys in resources
    )
    return await desk.ask(
        DESCRIBE, version, resources=asked, include_synonyms=synonyms, include_documentation=documentation
    )


@pytest.mark.parametrize("version", range(1, 5))
async def test_all_settings_of_a_topic(desk, version: int) -> None:
    (result,) = (await describe(desk, version, (TOPIC, "alpha", None), synonyms=True, documentation=True)).results
    assert (result.error_code, result.resource_type, result.resource_name) == (ErrorCode.none, TOPIC, "alpha")
    configs = {config.name: config for config in result.configs}
    assert set(configs) == set(TOPIC_CONFIGS)
    retention = configs["retention.ms"]
    assert (retention.value, retention.config_source, retention.read_only, retention.is_sensitive) == (
        "5000",
        1,
        False,
        False,
    )
    assert [(s.name, s.value, s.source) for s in retention.synonyms] == [
        ("retention.ms", "5000", 1),
        ("log.retention.ms", "604800000", 5),
    ]
    if version >= 3:
        assert retention.config_type == 5
        assert all(config.documentation for config in result.configs)


@pytest.mark.parametrize("version", range(1, 5))
async def test_a_request_without_keys_returns_all_settings(desk, version: int) -> None:
    for resource, known in (((TOPIC, "alpha"), TOPIC_CONFIGS), ((BROKER, "1"), BROKER_CONFIGS.keys() - THROTTLES)):
        (result,) = (await describe(desk, version, (*resource, ()))).results
        assert {config.name for config in result.configs} == set(known)


async def test_only_the_requested_settings_are_returned(desk) -> None:
    (result,) = (await describe(desk, 4, (TOPIC, "alpha", ("retention.ms", "no.such.setting")))).results
    (config,) = result.configs
    assert (config.name, config.synonyms, config.documentation) == ("retention.ms", (), None)


async def test_a_clusters_setting_is_a_topics_default(desk) -> None:
    desk.controller.change(broker_configs={"message.max.bytes": "99"})
    (result,) = (await describe(desk, 4, (TOPIC, "alpha", ("max.message.bytes",)))).results
    assert [(config.value, config.config_source) for config in result.configs] == [("99", 3)]


async def test_settings_of_a_broker(desk) -> None:
    own = {(BrokerId(2), "num.io.threads"): "4", (BrokerId(2), "num.partitions"): "7"}
    desk.controller.change(**broker_settings(cluster={"num.partitions": "6"}, own=own))
    (result,) = (await describe(desk, 4, (BROKER, "2", None), synonyms=True)).results
    configs = {config.name: config for config in result.configs}
    assert set(configs) == BROKER_CONFIGS.keys() - THROTTLES
    assert (configs["num.partitions"].value, configs["num.partitions"].config_source) == ("7", 2)
    assert [(s.value, s.source) for s in configs["num.partitions"].synonyms] == [("7", 2), ("6", 3), ("1", 5)]
    assert (configs["num.io.threads"].value, configs["num.io.threads"].config_source) == ("4", 2)
    assert (configs["node.id"].value, configs["node.id"].read_only) == ("2", True)
    assert configs["advertised.listeners"].value == "PLAINTEXT://two.example:9093"
    assert configs["socket.request.max.bytes"].value == "104857600"
    (default,) = (await describe(desk, 4, (BROKER, "", None))).results
    assert [(config.name, config.value) for config in default.configs] == [("num.partitions", "6")]


async def test_a_broker_has_the_same_settings_under_each_of_its_ids(desk) -> None:
    desk.controller.change(**broker_settings(own={(BrokerId(2), "num.io.threads"): "4"}))
    ids = ("2", str(VIRTUAL_ID_STEP + 2), str(5 * VIRTUAL_ID_STEP + 2))
    results = (await describe(desk, 4, *((BROKER, name, None) for name in ids))).results
    assert tuple(result.resource_name for result in results) == ids
    assert results[0].configs == results[1].configs == results[2].configs
    for unknown in ("02", str(VIRTUAL_ID_STEP), str(VIRTUAL_ID_STEP + 9), "-1", "²"):
        (result,) = (await describe(desk, 4, (BROKER, unknown, None))).results
        assert result.error_code is ErrorCode.invalid_request


async def test_a_cluster_wide_setting_is_shown_by_every_broker(desk) -> None:
    """Both are set on one broker, but num.partitions applies to the cluster and num.io.threads only to that broker."""
    own = {(BrokerId(2), "num.io.threads"): "4", (BrokerId(2), "num.partitions"): "7"}
    desk.controller.change(**broker_settings(cluster={"num.partitions": "6"}, own=own))
    (other,) = (await describe(desk, 4, (BROKER, "1", ("num.partitions", "num.io.threads")))).results
    assert {config.name: (config.value, config.config_source) for config in other.configs} == {
        "num.partitions": ("7", 3),
        "num.io.threads": ("8", 5),
    }


async def test_settings_of_the_configuration_file_are_static(desk) -> None:
    file = {"num.partitions": "6", "message.max.bytes": "99"}
    desk.controller.change(**broker_settings(file, {"num.partitions": "7"}))
    (broker, topic, default) = (
        await describe(desk, 4, (BROKER, "2", None), (TOPIC, "alpha", ("max.message.bytes",)), (BROKER, "", None))
    ).results
    found = {config.name: (config.value, config.config_source) for config in broker.configs}
    assert (found["num.partitions"], found["message.max.bytes"]) == (("7", 3), ("99", 4))
    assert [(config.value, config.config_source) for config in topic.configs] == [("99", 4)]
    assert [(config.name, config.value) for config in default.configs] == [("num.partitions", "7")]


async def test_a_deleted_setting_reverts_to_the_configuration_files_value(desk) -> None:
    file = {"num.partitions": "6"}
    desk.controller.change(**broker_settings(file, {"num.partitions": "7"}))
    done = [((BROKER, ""), (ConfigChange(key="num.partitions", op=1, value=None),))]
    assert not configs._is_applied(desk.routes.table, *done[0])
    answer = await increment(desk, 1, (BROKER, "", [("num.partitions", 1, None)]))
    assert answer.responses[0].error_code is ErrorCode.none
    assert desk.routes.table.broker_configs == file
    assert configs._is_applied(desk.routes.table, *done[0])


@pytest.mark.parametrize(
    ("kind", "name", "code"),
    [
        (TOPIC, "nobody", ErrorCode.unknown_topic_or_partition),
        (TOPIC, "a b", ErrorCode.invalid_topic_exception),
        (BROKER, "77", ErrorCode.invalid_request),
        (BROKER, "one", ErrorCode.invalid_request),
        (8, "1", ErrorCode.invalid_request),
        (16, "", ErrorCode.invalid_request),
        (32, "", ErrorCode.invalid_request),
        (3, "x", ErrorCode.invalid_request),
        (-1, "x", ErrorCode.invalid_request),
    ],
)
async def test_a_resource_without_settings(desk, kind: int, name: str, code: ErrorCode) -> None:
    described, altered = await describe(desk, 4, (kind, name, None)), await increment(desk, 1, (kind, name, []))
    for result in (*described.results, *altered.responses):
        assert (result.error_code, result.resource_type, result.resource_name) == (code, kind, name)
        assert result.error_message.endswith(".")
    assert desk.controller.calls == []


async def test_a_group_has_settings_before_it_exists_and_is_listed(desk) -> None:
    session, interval = "consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"
    answer = await increment(desk, 1, (GROUP, "g", [(session, SET, "50000")]))
    assert answer.responses[0].error_code is ErrorCode.none
    assert [each.resource_name for each in (await desk.ask(LIST, 1, resource_types=(GROUP,))).config_resources] == ["g"]
    [result] = (await describe(desk, 4, (GROUP, "g", None))).results
    assert {config.name: (config.value, config.config_source) for config in result.configs} == {
        session: ("50000", 8),
        interval: ("5000", 5),
        "consumer.assignment.interval.ms": ("1000", 5),
        "errors.deadletterqueue.copy.record.enable": ("false", 5),
        "errors.deadletterqueue.topic.name": ("", 5),
        "raylog.share.retry.backoff.max.ms": ("300000", 5),
        "raylog.share.retry.backoff.ms": ("0", 5),
        "share.assignment.interval.ms": ("1000", 5),
        "share.auto.offset.reset": ("latest", 5),
        "share.delivery.count.limit": ("5", 5),
        "share.heartbeat.interval.ms": ("5000", 5),
        "share.isolation.level": ("read_uncommitted", 5),
        "share.partition.max.record.locks": ("2000", 5),
        "share.record.lock.duration.ms": ("30000", 5),
        "share.renew.acknowledge.enable": ("true", 5),
        "share.session.timeout.ms": ("45000", 5),
        "streams.assignment.interval.ms": ("1000", 5),
        "streams.assignor.name": (None, 5),
        "streams.heartbeat.interval.ms": ("5000", 5),
        "streams.initial.rebalance.delay.ms": ("3000", 5),
        "streams.num.standby.replicas": ("0", 5),
        "streams.rack.aware.assignment.tags": ("", 5),
        "streams.session.timeout.ms": ("45000", 5),
    }


async def test_the_settings_of_share_groups_are_checked(desk) -> None:
    async def refusal(name: str, value: str) -> str | None:
        answer = await increment(desk, 1, (GROUP, "g", [(name, SET, value)]))
        return answer.responses[0].error_message

    for value in ("earliest", "latest", "by_duration:PT1H30M", "by_duration:P2D"):
        assert await refusal("share.auto.offset.reset", value) is None
    for value in ("by_duration:", "by_duration:P", "by_duration:1h", "oldest"):
        assert "by_duration" in await refusal("share.auto.offset.reset", value)
    assert await refusal("share.isolation.level", "read_committed") is None
    assert "one of" in await refusal("share.isolation.level", "serializable")
    assert "group.share.min.record.lock.duration.ms" in await refusal("share.record.lock.duration.ms", "5")
    assert await refusal("errors.deadletterqueue.topic.name", "dlq.orders") is None
    assert "must begin with dlq." in await refusal("errors.deadletterqueue.topic.name", "orders")


async def test_a_client_metrics_subscription_has_settings_and_is_listed(desk) -> None:
    assert (await desk.ask(LIST, 0)).config_resources == ()
    answer = await increment(desk, 1, (CLIENT_METRICS, "slow", [("interval.ms", SET, "5000"), ("metrics", SET, "*")]))
    assert answer.responses[0].error_code is ErrorCode.none
    assert [each.resource_name for each in (await desk.ask(LIST, 0)).config_resources] == ["slow"]
    [result] = (await describe(desk, 4, (CLIENT_METRICS, "slow", None))).results
    found = {config.name: (config.value, config.config_source) for config in result.configs}
    assert found == {"interval.ms": ("5000", 7), "match": ("", 5), "metrics": ("*", 7)}


async def increment(desk, version: int, *resources, validate_only: bool = False):
    types = request_types(INCREMENTAL, version)
    asked = tuple(
        types.AlterConfigsResource(
            resource_type=kind,
            resource_name=name,
            configs=tuple(
                types.AlterableConfig(name=key, config_operation=operation, value=value)
                for key, operation, value in changes
            ),
        )
        for kind, name, changes in resources
    )
    return await desk.ask(INCREMENTAL, version, resources=asked, validate_only=validate_only)


@pytest.mark.parametrize("version", [0, 1])
async def test_incremental_changes(desk, version: int) -> None:
    answer = await increment(
        desk,
        version,
        (TOPIC, "alpha", [("retention.ms", 1, None), ("cleanup.policy", 2, "compact"), ("flush.ms", 0, "9")]),
        (TOPIC, "beta", [("retention.ms", 0, "many")]),
        (BROKER, "1", [("num.io.threads", 0, "5")]),
        (BROKER, "", [("num.partitions", 0, "6")]),
    )
    assert [(r.resource_name, r.error_code) for r in answer.responses] == [
        ("alpha", ErrorCode.none),
        ("beta", ErrorCode.invalid_config),
        ("1", ErrorCode.none),
        ("", ErrorCode.none),
    ]
    table = desk.routes.table
    assert table.topics["alpha"].configs == {"cleanup.policy": "delete,compact", "flush.ms": "9"}
    assert table.topics["beta"].configs == {}
    assert table.broker_configs == {"num.partitions": "6"}
    assert table.own_broker_configs == {(1, "num.io.threads"): "5"}


async def test_deleting_an_absent_setting_is_not_an_error(desk) -> None:
    """kafka-reassign-partitions and MirrorMaker 2 do so, with names that this version may not know."""
    gone = [(name, 1, None) for name in ("leader.replication.throttled.rate", "message.format.version")]
    answer = await increment(desk, 1, (TOPIC, "alpha", gone), (BROKER, "1", gone), (BROKER, "", gone))
    assert [r.error_code for r in answer.responses] == [ErrorCode.none] * 3


@pytest.mark.parametrize("changes", [[("flush.ms", 0, None)], [("flush.ms", 0, "9"), ("flush.ms", 1, None)]])
async def test_ambiguous_changes_are_an_invalid_request(desk, changes) -> None:
    answer = await increment(desk, 1, (TOPIC, "alpha", changes))
    assert [r.error_code for r in answer.responses] == [ErrorCode.invalid_request]
    assert desk.controller.calls == []


async def test_a_brokers_settings_do_not_show_the_secrets_in_urls(desk) -> None:
    name = "sasl.oauthbearer.jwks.endpoint.url"
    desk.controller.change(**broker_settings({name: "https://idp.example/keys?api_key=hunter2"}))
    (result,) = (await describe(desk, 4, (BROKER, "1", (name,)), synonyms=True)).results
    assert result.configs[0].value == "https://idp.example/keys?api_key=***"
    assert "hunter2" not in repr(result)


async def test_a_resource_named_twice_is_refused(desk) -> None:
    answer = await increment(desk, 1, *[(TOPIC, "alpha", [("flush.ms", 0, "9")])] * 2)
    assert [r.error_code for r in answer.responses] == [ErrorCode.invalid_request]
    assert desk.controller.calls == []


async def test_the_response_waits_until_this_gateway_shows_the_change(desk) -> None:
    desk.controller.publishes = False
    answer = asyncio.ensure_future(increment(desk, 1, (TOPIC, "alpha", [("flush.ms", 0, "9")])))
    await desk.controller.has_changed.wait()
    assert not answer.done()
    desk.controller.publish()
    assert [r.error_code for r in (await answer).responses] == [ErrorCode.none]


async def test_validation_only_changes_nothing(desk) -> None:
    answer = await increment(desk, 1, (TOPIC, "alpha", [("flush.ms", 0, "9")]), validate_only=True)
    assert [r.error_code for r in answer.responses] == [ErrorCode.none]
    assert desk.routes.table.topics["alpha"].configs == {"retention.ms": "5000"}


@pytest.mark.parametrize("version", range(3))
async def test_the_older_api_replaces_all_settings(desk, version: int) -> None:
    types = request_types(ALTER, version)
    resource = types.AlterConfigsResource(
        resource_type=TOPIC,
        resource_name="alpha",
        configs=(types.AlterableConfig(name="flush.ms", value="9"),),
    )
    answer = await desk.ask(ALTER, version, resources=(resource,), validate_only=False)
    assert [(r.error_code, r.resource_name) for r in answer.responses] == [(ErrorCode.none, "alpha")]
    assert desk.routes.table.topics["alpha"].configs == {"flush.ms": "9"}


async def test_a_controller_that_stays_unavailable_causes_a_timeout(desk) -> None:
    desk.controller.is_away = True
    answer = await increment(desk, 1, (TOPIC, "alpha", [("flush.ms", 0, "9")]))
    assert [r.error_code for r in answer.responses] == [ErrorCode.request_timed_out]


async def test_resources_are_listed(desk) -> None:
    async def listed(version: int, *kinds: int):
        answer = await desk.ask(LIST, version, resource_types=kinds)
        return answer.error_code, {
            (getattr(r, "resource_type", 16), getattr(r, "resource_name", "")) for r in answer.config_resources
        }

    assert await listed(0) == (ErrorCode.none, set())
    brokers, topics = {(BROKER, "1"), (BROKER, "2")}, {(TOPIC, "alpha"), (TOPIC, "beta")}
    assert await listed(1) == (ErrorCode.none, brokers | topics)
    assert await listed(1, TOPIC) == (ErrorCode.none, topics)
    assert await listed(1, TOPIC, 99) == (ErrorCode.unsupported_version, set())


async def test_equal_settings_are_built_once_per_request(desk) -> None:
    resources = [(TOPIC, "alpha", None), (TOPIC, "beta", None), (TOPIC, "alpha", ("retention.ms",)), (TOPIC, "?", None)]
    singly = tuple([(await describe(desk, 4, resource)).results[0] for resource in resources])
    with patch.object(configs, "_entries", wraps=configs._entries) as built:
        assert (await describe(desk, 4, *resources * 5)).results == singly * 5
    assert built.call_count == 2


@pytest.mark.parametrize("name", THROTTLES)
async def test_a_throttle_is_listed_only_while_it_is_set(desk, name: str) -> None:
    desk.controller.change(**broker_settings(own={(BrokerId(1), name): "5"}))
    results = (await describe(desk, 4, (BROKER, "1", (name,)), (BROKER, "2", (name,)))).results
    assert [[config.value for config in result.configs] for result in results] == [["5"], []]


async def test_a_groups_setting_names_the_source_of_each_default(desk) -> None:
    name = "group.consumer.session.timeout.ms"
    layers = {"file": {name: "46000"}, "cluster": {name: "47000"}, "own": {(BrokerId(2), name): "48000"}}
    expected, chosen = [("45000", 5)], {}
    for (layer, values), source in zip(layers.items(), (4, 3, 2), strict=True):
        chosen[layer] = values
        expected.insert(0, (*values.values(), source))
        desk.controller.change(**broker_settings(**chosen))
        (result,) = (await describe(desk, 4, (GROUP, "g", (name.removeprefix("group."),)), synonyms=True)).results
        (config,) = result.configs
        assert (config.value, config.config_source) == expected[0]
        assert [(synonym.value, synonym.source) for synonym in config.synonyms] == expected


async def test_a_subscriptions_defaults_are_not_synonyms(desk) -> None:
    await increment(desk, 1, (CLIENT_METRICS, "slow", [("metrics", SET, "*")]))
    (result,) = (await describe(desk, 4, (CLIENT_METRICS, "slow", None), synonyms=True)).results
    assert [(one.name, one.source) for config in result.configs for one in config.synonyms] == [("metrics", 7)]


async def test_topics_have_no_default_resource_to_change(desk) -> None:
    (response,) = (await increment(desk, 1, (TOPIC, "", [("retention.ms", SET, "1")]))).responses
    assert response.error_code is ErrorCode.invalid_request
