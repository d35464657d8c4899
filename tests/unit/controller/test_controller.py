"""The controller as seen by gateways, leaders and admin clients, across restarts and takeovers."""

import asyncio

import pytest
from kio.schema.errors import ErrorCode

from raylog.controller.placement.node import Node
from raylog.model.admin import (
    Adopted,
    ConfigAlteration,
    ConfigChange,
    NewTopic,
    TopicSelector,
)
from raylog.model.client_quotas import ClientQuotas, QuotaAlteration, are_applied
from raylog.model.errors import FencedError, InvalidError, RefusedDeploymentError, RetryError
from raylog.model.limits import Limits
from raylog.model.limits.controller import ControllerLimits
from raylog.model.runtime.clock import SystemClock
from raylog.model.security import AUDIENCE, ISSUER, KEYS_URL, UNVERIFIED_AUDIENCE, user_credentials
from tests.unit.controller.conftest import full_list

GROUPS = "__consumer_offsets"


async def created(controller, name="orders", partitions=4, **settings):
    [result] = await controller.create_topics([NewTopic(name=name, partitions=partitions, **settings)])
    assert result.error_code == 0, result
    return result


async def routes_when(controller, condition):
    """Wait for the first routing table that satisfies ``condition``, and return it."""
    table = await controller.watch_routes(0)
    while not condition(table):
        table = (await controller.watch_routes(table.version)).over(table)
    return table


def change(key, value, op=0):
    return ConfigChange(key=key, op=op, value=value)


def topic_alteration(name, *changes):
    return ConfigAlteration(resource_type=2, name=name, changes=changes)


async def test_topics_keep_their_wal_class(cluster):
    controller = await cluster.start()
    # No leader of that class runs in this test, so the partitions are never adopted.
    topic = NewTopic(name="orders", partitions=4, configs={"raylog.wal": "object"})
    await controller.create_topics([topic], timeout_ms=1)
    await controller.check_wal_classes(["file", "object", "fast"])
    with pytest.raises(InvalidError, match="The topic 'orders' is in the WAL class 'object'"):
        await controller.check_wal_classes(["file", "fast"])
    await controller.close()
    with pytest.raises(RefusedDeploymentError, match="add it with --wal object=URL"):
        await cluster.make(deployment_id="two", wal_classes=("file",)).start()
    # A successor in the same deployment does start, because the leaders of that class are still running.
    controller = await cluster.start((), wal_classes=("file",))
    await controller.delete_topics([TopicSelector(name="orders")])
    await controller.check_wal_classes(["file"])


async def test_a_new_cluster_has_an_id_its_groups_topic_and_leaders_of_the_default_class(cluster):
    controller = await cluster.start()
    table = await routes_when(controller, lambda t: all(p.adopted for p in t.topics[GROUPS].partitions))
    assert len(table.cluster_id) == 22
    groups = table.topics[GROUPS]
    assert groups.internal and len(groups.partitions) == 4
    assert groups.configs["cleanup.policy"] == "compact"
    assert cluster.launcher.started == [(1, "file"), (2, "file")]
    assert [table.leader_epoch(p) for p in groups.partitions] == [0, 0, 0, 0]


async def test_a_topic_is_created_once_its_partitions_are_adopted(cluster):
    controller = await cluster.start()
    result = await created(controller, configs={"retention.ms": "1000"})
    table = await controller.watch_routes(0)
    topic = table.topics["orders"]
    assert (topic.topic_id, topic.configs) == (result.topic_id, {"retention.ms": "1000"})
    assert all(partition.adopted for partition in topic.partitions)
    assert sorted(p.leader_id for p in topic.partitions) == [1, 1, 2, 2]
    assert (result.partitions, result.configs) == (4, {"retention.ms": "1000"})


@pytest.mark.parametrize(("timeout_ms", "wait_ms_max"), [(1, 10**9), (10**9, 1)])
async def test_a_topic_exists_even_if_no_leader_adopts_it_in_time(cluster, monkeypatch, timeout_ms, wait_ms_max):
    monkeypatch.setattr("raylog.controller.admin.topic_admin.LEADER_WAIT_MS_MAX", wait_ms_max)
    controller = await cluster.start(leaders=())
    [result] = await controller.create_topics([NewTopic(name="orders", partitions=1)], timeout_ms=timeout_ms)
    assert result.error_code == ErrorCode.none
    table = await controller.watch_routes(0)
    assert not table.topics["orders"].partitions[0].adopted
    [again] = await controller.create_topics([NewTopic(name="orders", partitions=1)])
    assert again.error_code == ErrorCode.topic_already_exists


async def test_a_restart_preserves_the_metadata_and_does_not_restore_deleted_topics(cluster, leader_endpoint):
    first = await cluster.start()
    broker = await first.register_broker("node-a", "localhost", 9092, None)
    await created(first)
    await created(first, "gone")
    await first.delete_topics([TopicSelector(name="gone")])
    await first.alter_configs(
        [
            topic_alteration("orders", change("retention.ms", "5")),
            ConfigAlteration(resource_type=4, name="", changes=(change("num.partitions", "3"),)),
        ]
    )
    ids = await first.allocate_producer_ids(1000)
    before = await first.watch_routes(0)
    second = await cluster.restart()
    after = await second.watch_routes(before.version)
    assert after.version > before.version
    assert after.topics == before.topics
    assert after.leaders == before.leaders
    assert (after.cluster_id, after.brokers, after.broker_configs) == (
        before.cluster_id,
        before.brokers,
        before.broker_configs,
    )
    assert before.brokers == (broker,)
    assert before.broker_configs["num.partitions"] == "3"
    assert set(after.topics) == {GROUPS, "orders"}
    assert await second.allocate_producer_ids(10) >= ids + 1000
    # A leader that kept running during the restart need not register again.
    await second.watch_assignment_changes(1, 1, 0)


async def test_leaders_with_partitions_are_launched_again_after_a_restart(cluster):
    first = await cluster.start()
    await created(first)
    cluster.launcher.started.clear()
    await cluster.restart(leaders_per_class=5)
    assert await cluster.launcher.wait_for(2) == [(1, "file"), (2, "file")]


async def test_a_failed_leader_launch_is_retried_until_it_succeeds(cluster):
    cluster.launcher.refusals = 5
    await cluster.start()
    assert sorted(await cluster.launcher.wait_for(2)) == [(1, "file"), (2, "file")]


async def test_a_class_gets_its_leaders_when_its_first_topic_is_created(cluster):
    controller = await cluster.start()
    [result] = await controller.create_topics(
        [NewTopic(name="logs", partitions=2, configs={"raylog.wal": "object"})], timeout_ms=1
    )
    assert result.error_code == ErrorCode.none
    assert (await cluster.launcher.wait_for(4))[2:] == [(3, "object"), (4, "object")]


async def test_only_one_concurrent_creation_of_a_topic_succeeds(cluster):
    controller = await cluster.start()
    results = await asyncio.gather(
        *(controller.create_topics([NewTopic(name="orders", partitions=2)]) for _ in range(5))
    )
    codes = sorted(result.error_code for [result] in results)
    assert codes == [0] + [ErrorCode.topic_already_exists] * 4


async def test_concurrent_changes_share_a_slot(cluster):
    controller = await cluster.start()
    await created(controller)
    version = (await controller.watch_routes(0)).version
    await asyncio.gather(*(controller.allocate_producer_ids(10) for _ in range(100)))
    await controller.register_broker("node-a", "localhost", 9092, None)
    assert (await controller.watch_routes(version)).version <= version + 3


async def test_producer_ids_are_allocated_only_once(cluster):
    controller = await cluster.start()
    firsts = await asyncio.gather(*(controller.allocate_producer_ids(10) for _ in range(20)))
    assert sorted(firsts) == list(range(firsts[0], firsts[0] + 200, 10))
    with pytest.raises(InvalidError):
        await controller.allocate_producer_ids(0)


async def test_producer_ids_do_not_make_a_new_routing_table(cluster):
    controller = await cluster.start()
    await created(controller)
    version = (await controller.watch_routes(0)).version
    await controller.allocate_producer_ids(10)
    assert await controller.watch_routes(0) is await controller.watch_routes(0)
    assert (await controller.watch_routes(0)).version == version


async def test_a_watcher_with_a_routing_table_receives_only_the_changes(cluster):
    controller = await cluster.start()
    gone = await controller.register_broker("node-a", "10.0.0.1", 9092, None)
    await controller.register_broker("node-b", "10.0.0.2", 9092, None)
    await created(controller)
    await created(controller, "doomed")
    before = await controller.watch_routes(0)
    await created(controller, "more", 2)
    await controller.delete_topics([TopicSelector(name="doomed")])
    await controller.see_nodes([Node(name="node-b")])
    delta = await controller.watch_routes(before.version)
    assert delta.touched_topics() == {"more": {0, 1}, "doomed": set()}
    assert (delta.entries_of("brokers"), delta.entries_of("leaders")) == ({gone.broker_id: None}, {})
    assert delta.over(before) == await controller.watch_routes(0)
    # A restarted controller cannot compute changes since older versions, so it sends the full table.
    second = await cluster.restart()
    assert await second.watch_routes(delta.over(before).version) == await second.watch_routes(0)


async def test_a_leaders_poll_returns_none_if_its_assignments_are_unchanged(cluster, leader_endpoint):
    cluster.limits = Limits(controller=ControllerLimits(leader_poll_s_max=0.01))
    controller = await cluster.start(leaders=(2,))
    assignments = await controller.register_leader(leader_endpoint(1))
    assert await controller.watch_assignment_changes(1, 1, assignments.version) is None


async def test_a_new_deployment_does_not_route_to_an_earlier_deployments_addresses(cluster):
    """The bucket may be a copy whose original cluster still runs, and that cluster would acknowledge the writes."""
    controller = await cluster.start()
    await created(controller)
    broker = await controller.register_broker("node-a", "10.0.0.1", 9092, None)
    before = await controller.watch_routes(0)
    assert before.brokers == (broker,)
    assert before.leaders
    same = await (await cluster.restart()).watch_routes(0)
    assert (same.brokers, same.leaders) == (before.brokers, before.leaders)
    other = await cluster.restart(deployment_id="two")
    after = await other.watch_routes(0)
    assert (after.brokers, after.leaders) == ((), {})
    assert await other.register_broker("node-a", "10.0.0.1", 9092, None) == broker


@pytest.mark.long
async def test_a_second_cluster_on_the_bucket_is_refused_when_the_first_keeps_taking_it_back(cluster):
    now_ms = SystemClock().wall_ms()
    first, second = f"{now_ms - 60_000}-aa", f"{now_ms}-bb"
    await created(await cluster.start(deployment_id=first))
    for _ in range(3):
        for deployment_id in (second, first):
            before = cluster.controllers[-1]
            await cluster.start((), deployment_id=deployment_id)
            with pytest.raises(FencedError):  # it detects the fencing even with nothing to write
                await before.closed
    with pytest.raises(RefusedDeploymentError, match="running on this bucket"):
        await cluster.start((), deployment_id=second)
    assert set((await (await cluster.start((), deployment_id=first)).watch_routes(0)).topics) == {GROUPS, "orders"}


async def test_an_unverified_token_audience_needs_an_opt_in_at_every_start(cluster):
    tokens = {KEYS_URL: "https://idp/keys", ISSUER: "https://idp"}
    with pytest.raises(RefusedDeploymentError, match=rf"{AUDIENCE} is not set.*{UNVERIFIED_AUDIENCE} to true"):
        await cluster.start((), broker_configs=tokens)
    await cluster.start((), broker_configs=tokens | {UNVERIFIED_AUDIENCE: "true"})
    with pytest.raises(RefusedDeploymentError, match=f"{AUDIENCE} is not set"):
        await cluster.restart(broker_configs=tokens)


async def test_a_new_deployment_stores_its_users_with_its_first_slot_and_a_restart_does_not(cluster):
    first, changed = (user_credentials("admin", password) for password in ("first", "changed"))
    controller = await cluster.start((), users=first)
    assert set((await controller.watch_routes(0)).scram_credentials.values()) == {each.credential for each in first}
    await controller.alter_credentials(changed)
    await controller.close()
    table = await (await cluster.start((), users=first)).watch_routes(0)
    assert set(table.scram_credentials.values()) == {each.credential for each in changed}


async def test_a_node_keeps_its_broker_id_and_a_dead_one_is_retired(cluster):
    controller = await cluster.start()
    a = await controller.register_broker("node-a", "10.0.0.1", 9092, "rack-1")
    b = await controller.register_broker("node-b", "10.0.0.2", 9092, None)
    assert a.broker_id != b.broker_id
    assert await controller.register_broker("node-a", "10.0.0.1", 9092, "rack-1") == a
    moved = await controller.register_broker("node-a", "10.0.0.9", 9093, "rack-1")
    assert moved.broker_id == a.broker_id
    await controller.see_nodes([Node(name="node-b")])
    assert (await controller.watch_routes(0)).brokers == (b,)
    with pytest.raises(RetryError, match="'node-a' has not joined"):
        await controller.register_broker("node-a", "10.0.0.9", 9093, "rack-1")
    await controller.see_nodes([Node(name="node-a"), Node(name="node-b")])
    assert (await controller.register_broker("node-a", "10.0.0.9", 9093, "rack-1")).broker_id == a.broker_id
    assert (await controller.watch_routes(0)).brokers == (moved, b)


async def test_an_address_belongs_to_only_one_broker(cluster):
    """A cluster restarted on its bucket from a machine with another name does not advertise both brokers."""
    controller = await cluster.start()
    await controller.register_broker("10.0.0.1", "127.0.0.1", 9092, None)
    broker = await controller.register_broker("10.0.0.2", "127.0.0.1", 9092, None)
    assert (await controller.watch_routes(0)).brokers == (broker,)


async def test_a_leaders_new_log_epoch_is_routed_to_and_older_epochs_are_fenced(cluster, leader_endpoint):
    controller = await cluster.start()
    await created(controller)
    before = await controller.watch_routes(0)
    await controller.register_leader(leader_endpoint(1, log_epoch=7, port=8000))
    table = (await controller.watch_routes(before.version)).over(before)
    assert table.leaders[1].log_epoch == 7
    route = next(p for p in table.topics["orders"].partitions if p.leader_id == 1)
    assert (route.adopted, table.leader_epoch(route)) == (True, 6)
    with pytest.raises(FencedError):
        await controller.register_leader(leader_endpoint(1, log_epoch=6))
    with pytest.raises(FencedError):
        await controller.watch_assignment_changes(1, 1, 0)
    with pytest.raises(FencedError):
        await controller.report_adopted(1, 1, [])
    with pytest.raises(FencedError):
        await asyncio.gather(*cluster.leaders)
    cluster.leaders.clear()


async def test_unknown_and_unregistered_leaders_are_refused(cluster, leader_endpoint):
    controller = await cluster.start(leaders=())
    with pytest.raises(InvalidError, match="no leader 99"):
        await controller.register_leader(leader_endpoint(99))
    with pytest.raises(RetryError, match="has not registered"):
        await controller.watch_assignment_changes(1, 1, 0)


async def test_a_leader_learns_of_creation_settings_and_deletion_by_its_assignments(cluster, leader_endpoint):
    controller = await cluster.start(leaders=(2,), leaders_per_class=2)
    assignments = await controller.register_leader(leader_endpoint(1))
    assert {a.topic_name for a in assignments.partitions} == {GROUPS}
    creation = asyncio.ensure_future(created(controller))
    assignments = await controller.watch_assignment_changes(1, 1, assignments.version)
    orders = [a for a in assignments.partitions if a.topic_name == "orders"]
    assert len(orders) == 2
    await controller.report_adopted(1, 1, [Adopted(partition=a.partition, epoch_base=-1) for a in orders])
    await creation
    # They are now marked as adopted, so a log that does not contain them has lost them.
    again = await controller.register_leader(leader_endpoint(1))
    assert {a.topic_name: a.adopted for a in again.partitions} == {GROUPS: False, "orders": True}
    await controller.alter_configs([topic_alteration("orders", change("retention.ms", "77"))])
    assignments = await controller.watch_assignment_changes(1, 1, assignments.version)
    assert assignments.topic_configs == {orders[0].partition.topic_id: {"retention.ms": "77"}}
    assignments = await full_list(controller, 1)
    assert [a.configs for a in assignments.partitions if a.topic_name == "orders"] == [{"retention.ms": "77"}] * 2
    led = [a.partition for a in assignments.partitions]
    assert await controller.deleted_of(led) == []
    await controller.delete_topics([TopicSelector(topic_id=orders[0].partition.topic_id)])
    assert set(await controller.deleted_of(led)) == {a.partition for a in orders}
    assignments = await controller.watch_assignment_changes(1, 1, assignments.version)
    assert set(assignments.removed) == {a.partition for a in orders}
    assert {a.topic_name for a in (await full_list(controller, 1)).partitions} == {GROUPS}
    # A late report is not an error, and does not restore the topic.
    await controller.report_adopted(1, 1, [Adopted(partition=orders[0].partition, epoch_base=-1)])
    assert "orders" not in (await controller.watch_routes(0)).topics


async def test_a_topic_created_again_has_a_new_id(cluster):
    controller = await cluster.start()
    first = await created(controller)
    await controller.delete_topics([TopicSelector(name="orders")])
    assert (await created(controller)).topic_id != first.topic_id


async def test_partitions_are_added_and_adopted(cluster):
    controller = await cluster.start()
    await created(controller, partitions=3)
    [result] = await controller.create_partitions({"orders": 8})
    assert (result.error_code, result.partitions) == (0, 8)
    partitions = (await controller.watch_routes(0)).topics["orders"].partitions
    assert len(partitions) == 8 and all(p.adopted for p in partitions)
    assert sorted(p.leader_id for p in partitions) == [1] * 4 + [2] * 4


async def test_validate_only_changes_nothing(cluster):
    controller = await cluster.start()
    await created(controller)
    version = (await controller.watch_routes(0)).version
    results = [
        *await controller.create_topics([NewTopic(name="more", partitions=2)], validate_only=True),
        *await controller.create_partitions({"orders": 9}, validate_only=True),
        *await controller.alter_configs([topic_alteration("orders", change("retention.ms", "1"))], validate_only=True),
    ]
    assert [r.error_code for r in results] == [0, 0, 0]
    assert (await controller.watch_routes(0)).version == version


async def test_only_the_duplicate_entries_of_a_request_are_refused(cluster):
    controller = await cluster.start()
    results = await controller.create_topics([NewTopic(name=n, partitions=1) for n in ("a", "b", "a")])
    assert [r.error_code for r in results] == [ErrorCode.invalid_request, 0, ErrorCode.invalid_request]
    deleted = await controller.delete_topics([TopicSelector(name="b"), TopicSelector(name="b")])
    assert {r.error_code for r in deleted} == {ErrorCode.invalid_request}
    altered = await controller.alter_configs([topic_alteration("b", change("retention.ms", "1"))] * 2)
    assert {r.error_code for r in altered} == {ErrorCode.invalid_request}


async def test_a_controller_replaced_during_its_start_raises_fenced_error(cluster, monkeypatch):
    first, second = cluster.make(), cluster.make(deployment_id="two")
    put, replaced = cluster.store.put_if_absent, []

    async def put_late(key, *args, **options):
        if not replaced and key.endswith("2"):
            replaced.append(key)
            await second.start()
        return await put(key, *args, **options)

    monkeypatch.setattr(cluster.store, "put_if_absent", put_late)
    with pytest.raises(FencedError):
        await first.start()


async def test_a_long_poll_returns_the_current_table_after_its_timeout(cluster):
    cluster.limits = Limits(controller=ControllerLimits(poll_s_max=0.01))
    controller = await cluster.start()
    table = await controller.watch_routes(0)
    assert (await controller.watch_routes(10**9)).version >= table.version


async def test_a_new_controller_serves_and_fences_the_previous_one(cluster):
    first = await cluster.start()
    await created(first)
    watching = asyncio.ensure_future(first.watch_routes((await first.watch_routes(0)).version))
    second = await cluster.start(leaders=())
    with pytest.raises(RetryError):
        await first.create_topics([NewTopic(name="lost", partitions=1)])
    with pytest.raises(FencedError):
        await first.closed
    for call in (watching, first.watch_routes(0), first.status(), first.allocate_producer_ids(1)):
        with pytest.raises(RetryError):
            await call
    assert "lost" not in (await second.watch_routes(0)).topics
    assert "orders" in (await second.watch_routes(0)).topics


async def test_calls_before_start_and_after_close_raise_retry_error(cluster):
    controller = cluster.make()
    with pytest.raises(RetryError):
        await controller.watch_routes(0)
    await controller.start()
    await controller.close()
    await controller.close()
    assert controller.closed.result() is None
    with pytest.raises(RetryError):
        await controller.watch_routes(0)


@pytest.mark.long
async def test_metadata_is_checkpointed_and_restored_from_the_checkpoint(cluster):
    cluster.limits = Limits(controller=ControllerLimits(checkpoint_slots=5, poll_s_max=5.0))
    controller = await cluster.start()
    await controller.register_broker("node-a", "localhost", 9092, None)
    for i in range(12):
        await created(controller, f"topic-{i}", partitions=2)
    before = await controller.watch_routes(0)
    while not [found async for found in cluster.store.list("metadata/checkpoint/")]:  # noqa: ASYNC110
        await asyncio.sleep(0)  # a thread encodes it
    controller = await cluster.restart()
    after = await controller.watch_routes(before.version)
    assert (after.topics, after.leaders, after.brokers) == (before.topics, before.leaders, before.brokers)


async def test_invalid_settings_are_refused_immediately(cluster):
    with pytest.raises(InvalidError, match="default WAL class 'tape'"):
        cluster.make(default_wal="tape")
    with pytest.raises(InvalidError, match="Unknown broker config name"):
        cluster.make(broker_configs={"num.fridges": "3"})


async def test_status_reports_leaders_brokers_and_counts(cluster):
    controller = await cluster.start()
    await controller.register_broker("node-a", "localhost", 9092, "r1")
    await created(controller)
    status = await controller.status()
    assert status["topics"] == 1 and status["internal_topics"] == 1 and status["partitions"] == 8
    assert status["brokers"] == [{"node": "node-a", "broker_id": 1, "address": "localhost:9092", "rack": "r1"}]
    assert [(leader["leader_id"], leader["up"], leader["partitions"]) for leader in status["leaders"]] == [
        (1, True, 4),
        (2, True, 4),
    ]


async def test_client_quotas_reach_gateways_and_survive_a_controller_restart(cluster):
    def alteration(entity, **changes):
        return QuotaAlteration(entity=entity, changes=tuple(changes.items()))

    first = await cluster.start()
    mine, others = (("client-id", "etl"),), (("client-id", None),)
    results = await first.alter_client_quotas(
        [
            alteration(mine, producer_byte_rate=5.0),
            alteration(others, producer_byte_rate=0.0),
            alteration((("user", "x"), ("client-id", "y")), consumer_byte_rate=1.0),
            alteration((("client-id", "y"), ("user", "x")), consumer_byte_rate=2.0),
        ]
    )
    assert [result.error_code for result in results] == [0, *[ErrorCode.invalid_request] * 3]
    await first.alter_client_quotas([alteration(others, producer_byte_rate=7.0)], validate_only=True)
    expected = (ClientQuotas(entity=mine, values={"producer_byte_rate": 5.0}),)
    assert (await first.watch_routes(0)).client_quotas == expected
    await first.close()
    second = await cluster.start()
    assert (await second.watch_routes(0)).client_quotas == expected
    await second.alter_client_quotas([alteration(mine, producer_byte_rate=None)])
    assert (await second.watch_routes(0)).client_quotas == ()


@pytest.mark.parametrize("spellings", [("2001:db8::1", "2001:DB8:0:0:0:0:0:1"), ("::ffff:192.0.2.7", "192.0.2.7")])
async def test_an_address_has_one_quota_however_it_is_written(cluster, spellings):
    def alteration(address, rate):
        return QuotaAlteration(entity=(("ip", address),), changes=(("connection_creation_rate", rate),))

    controller, (first, second) = await cluster.start(), spellings
    results = await controller.alter_client_quotas([alteration(first, 5.0), alteration(second, 6.0)])
    assert [result.error_code for result in results] == [ErrorCode.invalid_request] * 2
    await controller.alter_client_quotas([alteration(first, 5.0)])
    await controller.alter_client_quotas([alteration(second, 500.0)])
    quotas = (await controller.watch_routes(0)).client_quotas
    assert quotas == (ClientQuotas(entity=(("ip", second),), values={"connection_creation_rate": 500.0}),)
    assert not are_applied(quotas, [alteration(first, None)])
    await controller.alter_client_quotas([alteration(first, None)])
    assert (await controller.watch_routes(0)).client_quotas == ()
