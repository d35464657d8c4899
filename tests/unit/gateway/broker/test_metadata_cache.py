"""Cached Metadata equals Metadata built from scratch, and a change re-encodes only what it affects."""

import asyncio
from dataclasses import replace
from random import Random
from unittest.mock import AsyncMock, patch
from uuid import UUID

import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.broker import metadata_cache
from raylog.gateway.broker.cluster_view import partition_view
from raylog.gateway.broker.metadata_cache import Audience, MetadataCache
from raylog.gateway.broker.producer_view import BrokerView, views_for_producers
from raylog.gateway.leaders.routing import OutOfReach, RouteIndex
from raylog.model.routing import EMPTY_ROUTING_TABLE, BrokerEndpoint, LeaderEndpoint, PartitionRoute, TopicRoute
from raylog.protocol.error_codes import error_codes
from raylog.protocol.kafka.topics import MetadataResponse, MetadataResponseTopic
from raylog.protocol.values import NO_THROTTLE
from raylog.protocol.wire import encode_response

PLAIN = Audience(12, None, BrokerView())
BROKERS = tuple(BrokerEndpoint(broker_id=n, host="h", port=n, rack="ab"[n % 2], node_id=f"n{n}") for n in range(1, 5))


def topic(number, partitions, leader_id=1):
    route = PartitionRoute(leader_id=leader_id, epoch_base=0, adopted=True)
    return TopicRoute(topic_id=UUID(int=number), name=f"t{number}", partitions=(route,) * partitions, wal="object")


def leader(leader_id, epoch=1):
    return LeaderEndpoint(leader_id=leader_id, log_epoch=epoch, node_id=f"n{epoch}", unix_path="", host="h", port=1)


def routes_of(*topics):
    leaders, by_name = {1: leader(1), 2: leader(2)}, {each.name: each for each in topics}
    table = replace(EMPTY_ROUTING_TABLE, brokers=BROKERS, leaders=leaders, topics=by_name, wals={"object": "object://"})
    return RouteIndex(table, "n1")


def changed(routes, **values):
    return replace(routes, table=replace(routes.table, **values))


def with_topic(routes, name, **values):
    return changed(routes, topics=routes.table.topics | {name: replace(routes.table.topics[name], **values)})


def with_partition(routes, name, number, **values):
    partitions = list(routes.table.topics[name].partitions)
    partitions[number] = replace(partitions[number], **values)
    return with_topic(routes, name, partitions=tuple(partitions))


async def cached(cache, routes, audience=PLAIN, operations=0, clock=asyncio):
    encoder = cache.encoder(routes, audience, clock)
    return [await encoder.topic(each, operations) for each in routes.table.topics.values()]


def from_scratch(routes, audience, operations):
    for each in routes.table.topics.values():
        views = [
            partition_view(routes, each, number, audience.zone, is_pinned=audience.is_pinned)
            for number in range(len(each.partitions))
        ]
        yield MetadataResponseTopic(
            error_code=ErrorCode.none,
            name=each.name,
            topic_id=each.topic_id,
            is_internal=each.internal,
            partitions=tuple(views_for_producers(routes, each, views, audience.view.ids_for(routes, each))),
            topic_authorized_operations=operations,
        )


def as_sent(topics, version):
    response = MetadataResponse(throttle_time=NO_THROTTLE, brokers=(), topics=tuple(topics), error_code=ErrorCode.none)
    return b"".join(encode_response(1, response, version)), error_codes(response)


def random_change(rng, routes):
    name, n, number = rng.choice(("t1", "t2")), rng.randint(1, 3), rng.randrange(5)
    return rng.choice(
        [
            routes,
            with_partition(routes, name, number, leader_id=n),
            with_partition(routes, name, number, epoch_base=n, adopted=n > 1),
            with_partition(routes, name, number, replicas=(3, 1)[: n - 1]),
            with_topic(routes, name, partitions=(routes.table.topics[name].partitions * 2)[: 4 + n]),
            with_topic(routes, name, topic_id=UUID(int=rng.getrandbits(64))),
            with_topic(routes, name, replication_factor=n),
            with_topic(routes, name, wal="object" if n > 1 else ""),
            with_topic(routes, name, configs={"min.insync.replicas": str(n)} if n > 1 else {}),
            changed(routes, leaders=routes.table.leaders | {n: leader(n, number)}),
            changed(routes, partners={(n, "a"): tuple(rng.choices((2, 4, 9), k=rng.choice((1, 32))))}),
            changed(routes, brokers=BROKERS[:number]),
            changed(routes, broker_configs={"min.insync.replicas": str(n)}),
            replace(routes, out_of_reach=OutOfReach(nodes=frozenset({f"n{n}"}))),
        ]
    )


@pytest.mark.parametrize("version", range(14))
async def test_concurrent_responses_equal_those_built_from_scratch(version, monkeypatch):
    monkeypatch.setattr(metadata_cache, "_CHUNK_PARTITIONS", 2)
    monkeypatch.setattr(metadata_cache, "_STEP_ENTRIES", 2)
    rng, cache, routes = Random(version), MetadataCache(100), routes_of(topic(1, 5), topic(2, 6, 2))
    assert routes.object_wals

    async def check(*asked):
        assert as_sent(await cached(cache, *asked), version) == as_sent(from_scratch(*asked), version)

    async with asyncio.TaskGroup() as tasks:
        for _ in range(60):
            routes = random_change(rng, routes)
            audience = Audience(version, rng.choice((None, "a", "a")), BrokerView(ids=rng.choice((1, 1, 1, 6))))
            audience = audience._replace(is_pinned=rng.random() < 0.3)
            tasks.create_task(check(routes, audience, rng.randrange(2)))
            for _ in range(rng.randrange(8)):
                await asyncio.sleep(0)


async def test_only_the_chunks_of_a_moved_partition_or_a_restarted_leader_are_encoded_again():
    cache, routes = MetadataCache(10_000), routes_of(topic(1, 2000), topic(2, 10, 2))

    async def encoded(routes):
        with patch.object(metadata_cache, "broker_for", wraps=metadata_cache.broker_for) as visits:
            await cached(cache, routes)
        return visits.call_count

    assert await encoded(routes) == 2010
    assert await encoded(changed(routes, version=9)) == 0
    assert await encoded(routes := changed(routes, leaders={1: leader(1), 2: leader(2, 2)})) == 10
    assert await encoded(routes := changed(routes, partners={(2, "a"): (2, 4) * 16})) == 10
    assert await encoded(with_partition(routes, "t1", 700, leader_id=2)) == 250


async def test_a_large_topic_is_encoded_in_steps():
    clock, routes = AsyncMock(), routes_of(topic(1, 2000))
    topics = await cached(MetadataCache(10_000), routes, clock=clock)
    assert clock.sleep.await_count == 4
    assert as_sent(topics, 12) == as_sent(from_scratch(routes, PLAIN, 0), 12)


async def test_it_holds_no_more_than_its_limit():
    cache = MetadataCache(10)
    for number in range(1, 20):
        await cached(cache, routes := routes_of(topic(number, number)))
        assert 0 < cache.partitions <= 10
    for key in range(5):
        cache.keep_listing(routes, key, bytes(200))
    assert [key for key in range(5) if cache.listing(routes, key)] == [3, 4]


async def test_deleted_topics_leave_it_long_before_its_limit():
    cache, lasting = MetadataCache(1_000_000), topic(0, 3)
    routes = routes_of(lasting)
    [first] = await cached(cache, routes)
    for number in range(1, 300):
        routes = changed(routes, topics={each.name: each for each in (lasting, topic(number, 1))})
        assert (await cached(cache, routes))[0] is first
        assert cache.partitions < 100
