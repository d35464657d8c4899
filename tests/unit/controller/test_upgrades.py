"""Until an upgrade is finished, the earlier version can read the metadata log."""

import asyncio
import json
from dataclasses import replace

import pytest

from raylog.controller.metadata.records import ClusterCreated, encode_records
from raylog.model.admin import ConfigAlteration, ConfigChange, NewTopic
from raylog.model.broker_switches import SwitchReport, Wait
from raylog.model.errors import InvalidError
from raylog.model.features import METADATA_VERSION, METADATA_VERSION_MIN
from raylog.storage.keys import METADATA_PREFIX, checkpoint_key
from raylog.storage.slot_format import SlotKind
from tests.golden.objects import parts_of, slot

GROUP = 32


@pytest.fixture
async def earlier(cluster):
    """A controller on the bucket of the earlier version."""
    log = encode_records([ClusterCreated(cluster_id="old")], METADATA_VERSION_MIN)
    await cluster.store.put(checkpoint_key(METADATA_PREFIX, 1), (slot(SlotKind.CHECKPOINT, 1, b"", log),))
    return await cluster.start()


async def written(cluster):
    """The records of each slot, by its version."""
    found = {}
    async for each in cluster.store.list("metadata/log/"):
        if meta := parts_of(await cluster.store.get(each.key), each.key)[2]:
            content = json.loads(meta)
            found.setdefault(content["version"], []).extend(content["records"])
    return found


async def configured(controller, group):
    change = ConfigChange(key="share.delivery.count.limit", op=0, value="3")
    [result] = await controller.alter_configs([ConfigAlteration(resource_type=GROUP, name=group, changes=(change,))])
    return result


async def test_the_log_stays_readable_for_the_earlier_version(cluster, earlier):
    [created] = await earlier.create_topics([NewTopic(name="orders", partitions=2, replication_factor=3)])
    assert created.error_code == 0
    assert (await earlier.watch_routes(0)).metadata_version == METADATA_VERSION_MIN
    by_version = await written(cluster)
    assert by_version.keys() == {METADATA_VERSION_MIN}
    topics = [record for record in by_version[METADATA_VERSION_MIN] if record["type"] == "topic_created"]
    assert {"orders", "__consumer_offsets"} == {topic["name"] for topic in topics}
    assert all(topic.keys() == {"type", "topic_id", "name", "configs", "leaders", "internal"} for topic in topics)


async def test_what_needs_the_newer_version_waits_for_the_end_of_the_upgrade(cluster, earlier):
    assert "raylog upgrade finish" in (await configured(earlier, "workers")).error_message
    before = await earlier.watch_routes(0)
    await earlier.finish_upgrade()
    assert (await earlier.watch_routes(before.version)).over(before).metadata_version == METADATA_VERSION
    assert (await configured(earlier, "workers")).error_code == 0
    controller = await cluster.restart()
    assert (await controller.watch_routes(0)).metadata_version == METADATA_VERSION
    assert (await written(cluster)).keys() == {METADATA_VERSION_MIN, METADATA_VERSION}


@pytest.mark.parametrize(
    "configs", [{"raylog.produce.path": "auto"}, {"raylog.table.mode": "upsert"}, {"raylog.table.transform": "none"}]
)
async def test_a_setting_that_the_earlier_version_cannot_parse_waits_for_the_end_of_the_upgrade(earlier, configs):
    topic = NewTopic(name="orders", partitions=1, replication_factor=1, configs=configs)
    [refused] = await earlier.create_topics([topic])
    assert "raylog upgrade finish" in refused.error_message
    await earlier.finish_upgrade()
    [created] = await earlier.create_topics([topic])
    assert created.error_code == 0


async def test_a_leader_of_the_earlier_version_leads_until_the_end_of_the_upgrade(earlier, leader_endpoint):
    leader = replace(leader_endpoint(1), metadata_version=METADATA_VERSION_MIN)
    await earlier.register_leader(leader)
    await earlier.finish_upgrade()
    with pytest.raises(InvalidError, match="'node-a' runs an earlier Raylog"):
        await earlier.register_leader(leader)


async def test_no_role_gets_the_new_version_before_it_is_durable(cluster, earlier, leader_endpoint, monkeypatch):
    """The upgrade is finished while an earlier slot is in flight, and its own slot is delayed."""
    await earlier.create_topics([NewTopic(name="orders", partitions=2)])
    held, put = asyncio.Queue(), cluster.store.put_if_absent

    async def put_when_released(*arguments, **options):
        held.put_nowait(release := asyncio.Event())
        await release.wait()
        await put(*arguments, **options)

    async def told():
        routes, assignments = await earlier.watch_routes(0), await earlier.watch_assignments(1, 1, -1)
        return routes.metadata_version, assignments.seals_rows

    monkeypatch.setattr(cluster.store, "put_if_absent", put_when_released)
    registration = asyncio.ensure_future(earlier.register_leader(leader_endpoint(2, port=7100)))
    earlier_slot = await held.get()
    finish = asyncio.ensure_future(earlier.finish_upgrade())
    earlier_slot.set()
    own_slot = await held.get()
    before = await told()
    monkeypatch.undo()
    own_slot.set()
    await asyncio.gather(registration, finish)
    assert (before, await told()) == ((METADATA_VERSION_MIN, False), (METADATA_VERSION, True))


async def test_a_new_cluster_has_the_newest_version(cluster):
    controller = await cluster.start()
    assert (await controller.watch_routes(0)).metadata_version == METADATA_VERSION


async def test_followers_of_the_earlier_version_are_told_of_topics_as_they_know_it(cluster):
    controller = await cluster.start(has_earlier_roles=True)
    await controller.create_topics([NewTopic(name="first", partitions=1)])
    first = await controller.watch_routes(0)
    await controller.create_topics([NewTopic(name="second", partitions=1)])
    news = await controller.watch_legacy_routes(first.version)
    assert (news.completes, news.gone) == (0, None), "the earlier version knows neither"
    assert "second" in news.topics
    assert "first" in news.unchanged
    assert news.over(first).topics.keys() == first.topics.keys() | {"second"}


@pytest.mark.parametrize(("start_s", "is_granted"), [(0, True), (3600, False)])
async def test_the_first_hold_after_an_upgrade_waits_for_other_gateways(
    cluster, earlier, monkeypatch, start_s, is_granted
):
    monkeypatch.setattr("raylog.controller.broker_switches.START_S", 0)
    controller = await cluster.restart()
    monkeypatch.setattr("raylog.controller.broker_switches.START_S", start_s)
    await controller.finish_upgrade()
    version, wait = 0, Wait(wait_id=("a/0", 1), client=("host", "app"), partitions=(("orders", 0),))
    for number in range(10):
        report = SwitchReport(gateway="a/0", node_id="a", number=number, version=version, waits=(wait,))
        notice = await controller.sync_switches(report)
        version = notice.version
    assert bool(notice.granted) == is_granted
