"""A promoted topic is replicated back to its source despite failures there. This cluster never waits for the source."""

from dataclasses import replace

import pytest
from kio.schema.errors import ErrorCode

from raylog.leader.maintenance.head_trim import first_batch_from
from raylog.storage.erasure_objects import ErasureOrder, ErasureStatus
from raylog.storage.keys import ERASURE_ORDER_KEY, ERASURE_STATUS_KEY
from tests.unit.leader.kit import TOPIC_ID
from tests.unit.leader.links.reading import batches_of, but_epochs

pytestmark = pytest.mark.parametrize("wal_url", ["file"], indirect=True)


@pytest.fixture
async def kept(linked, kit):
    """Promote a topic with three records. Return a connection, and a function that appends another record."""
    linked.limits = replace(linked.limits, answer_s_max=2.0)
    client = await linked.begin()
    linked.logs[0].append(kit.batch(b"a", b"b", b"c"))
    await linked.until_copied()
    linked.link = replace(linked.link, promoted=frozenset({TOPIC_ID}), kept=frozenset({TOPIC_ID}))
    await linked.assign(1, is_linked=False)
    await linked.until(lambda copied: copied.is_followed and copied.source_end_offset == 3)

    async def append(value, **producer):
        answer = await client.ask(kit.produce_request({0: kit.batch(value, **producer)}))
        assert answer.responses[0].partition_responses[0].error_code is ErrorCode.none

    return client, append


async def until_followed(linked, end_offset):
    await linked.until(lambda copied: copied.source_end_offset == end_offset and not copied.fault)
    assert linked.logs[0].end_offset == end_offset


async def test_an_unavailable_source_does_not_block_writes_and_catches_up(linked, kit, kept):
    client, append = kept
    linked.source.is_away = True
    for number in range(5):
        await append(b"later", producer_id=5, epoch=0, sequence=number)
    copied = await linked.until(lambda copied: copied.fault == "The source is away." and copied.end_offset == 8)
    assert copied.source_end_offset == 3
    registry, labels = linked.cluster.parts.environment.metrics._registry, {"leader": "1", "link": linked.link.name}
    assert registry.get_sample_value("raylog_leader_link_source_behind_records", labels) == 5
    assert registry.get_sample_value("raylog_leader_link_behind_records", labels) is None, "it was promoted"
    linked.source.is_away = False
    await until_followed(linked, 8)
    assert but_epochs(await batches_of(linked, client, kit)) == but_epochs(linked.logs[0].batches)


async def test_a_producers_batches_are_pipelined_and_stay_in_order(linked, kit, kept):
    client, append = kept
    linked.source.is_away = True
    for number in range(40):
        await append(b"%d" % number, producer_id=5, epoch=0, sequence=number)
    await linked.until(lambda copied: copied.fault)
    linked.logs[0].refusals += [ErrorCode.none] * 10 + [ErrorCode.not_enough_replicas]  # a single transient error
    linked.source.is_away = False
    await until_followed(linked, 43)
    assert linked.source.produces_at_once == linked.limits.write_requests_max
    assert but_epochs(await batches_of(linked, client, kit)) == but_epochs(linked.logs[0].batches)


async def test_a_lost_response_causes_no_duplicates(linked, kept):
    _, append = kept
    linked.source.loses_answers = True
    await append(b"plain")
    await linked.source.produced.acquire()
    linked.source.loses_answers = False
    await append(b"another")
    await until_followed(linked, 5)


async def test_a_batch_is_replicated_even_if_the_source_rejects_its_producer_state(linked, kept):
    _, append = kept
    await append(b"first", producer_id=5, epoch=1, sequence=0)
    await until_followed(linked, 4)
    known = linked.logs[0].producers.get(5)
    known.epoch = 7  # as if another producer had used the id in the source
    await append(b"second", producer_id=5, epoch=1, sequence=1)
    await until_followed(linked, 5)


@pytest.mark.parametrize("is_here", [True, False], ids=["here", "in the source"])
async def test_a_last_batch_that_erasure_has_cut_is_no_divergence(linked, kit, kept, is_here):
    client, append = kept
    if is_here:
        await client.ask(kit.delete_records_request(0, 1))
        store, order = linked.cluster.parts.environment.store, ErasureOrder(ranges={linked.hosted().partition: (0, 2)})
        await store.put(ERASURE_ORDER_KEY, [order.encode()])
        await store.put(ERASURE_STATUS_KEY, [ErasureStatus(surveyed_ms=1, oldest_ms=1, leaders=(2,)).encode()])
        await linked.cluster.parts.maintenance.eraser.follow_order()
        assert linked.hosted().core.index[0].first_offset == 1
    else:
        linked.logs[0].delete_to(1)
        linked.logs[0].batches[0], _ = first_batch_from(linked.logs[0].batches[0], 1)
    linked.logs[0].refusals.append(ErrorCode.not_enough_replicas)  # the last batches are compared after any failure
    await append(b"later")
    copied = await linked.until(lambda copied: copied.source_end_offset == 4 or "directly" in copied.fault)
    assert copied.source_end_offset == 4, copied.fault


async def test_a_direct_write_to_the_source_is_detected(linked, kit, kept):
    _, append = kept
    linked.logs[0].append(kit.batch(b"past this cluster"))
    await append(b"here")
    copied = await linked.until(lambda copied: copied.fault)
    assert (
        copied.fault
        == "Cannot replicate back to the source cluster: a client has written directly to it at or before offset 3."
    )
    await append(b"more")
    await linked.until(lambda copied: copied.end_offset == 5 and copied.fault)
    assert linked.logs[0].end_offset <= 5
