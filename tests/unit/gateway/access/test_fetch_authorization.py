"""Every version of Fetch needs permission to read each topic, even one that a session's request omits."""

from dataclasses import replace

import pytest
from kio.schema.errors import ErrorCode

from raylog.model.acls import Acl, Operation, Pattern, Permission, Resource
from raylog.protocol.fetch_codec import TOPIC_IDS_SINCE
from tests.kafka_answers.asking import plain, request_for
from tests.kafka_answers.recorded import differences
from tests.unit.gateway.access.test_refusals_as_kafka import ANSWERED, FETCH
from tests.unit.gateway.fetch.test_fetch import Log, batch, errors_of, fetch, records_of
from tests.unit.gateway.samples import MINE, OTHERS, versions

VERSIONS = [version for _, version in versions([1])]
SESSIONS_SINCE = 7
DENIED = ErrorCode.topic_authorization_failed


@pytest.fixture
async def partitions(world, version):
    """One partition of each of two topics. Each has a batch, and its own leader."""
    found = []
    for leader_id, name in enumerate((MINE, OTHERS), 1):
        log = Log()
        log.append(0, batch(0))
        await world.leader(leader_id, log)
        topic_id = await world.topic(name, [leader_id])
        found.append((topic_id if version >= TOPIC_IDS_SINCE else name, 0))
    return found


async def allow_reading(world, *names):
    """The client may also describe and write every topic, which is not enough for a fetch."""
    grants = [("*", Operation.DESCRIBE), ("*", Operation.WRITE), *((name, Operation.READ) for name in names)]
    acls = [Acl(Resource.TOPIC, name, Pattern.LITERAL, "User:*", "*", what, Permission.ALLOW) for name, what in grants]
    world.controller.publish(acls=tuple(acls), broker_configs={"allow.everyone.if.no.acl.found": "true"})
    await world.settled()


def with_records(response):
    return {partition for partition, records in records_of(response).items() if records}


@pytest.mark.parametrize("version", VERSIONS)
async def test_only_readable_topics_reach_their_leaders(world, partitions, version):
    mine, others = partitions
    request = fetch({others: 0, mine: 0}, version=version)
    await allow_reading(world)
    response = await (await world.client()).ask(request)
    assert errors_of(response) == {mine: DENIED, others: DENIED}
    assert not with_records(response)
    assert not world.leaders[1].requests

    await allow_reading(world, MINE)
    response = await (await world.client()).ask(request)
    assert errors_of(response) == {mine: ErrorCode.none, others: DENIED}
    assert with_records(response) == {mine}
    assert not world.leaders[2].requests


@pytest.mark.parametrize(
    ("version", "has_session"),
    [*((each, False) for each in VERSIONS), *((each, True) for each in VERSIONS if each >= SESSIONS_SINCE)],
)
async def test_changed_acls_apply_to_the_next_fetch(world, partitions, version, has_session):
    mine, others = partitions
    await allow_reading(world, MINE)
    client, request = await world.client(), fetch({others: 0, mine: 0}, version=version, epoch=0 if has_session else -1)
    response = await client.ask(request)
    assert with_records(response) == {mine}
    if has_session:
        request = replace(request, session_id=response.session_id, session_epoch=1, topics=())

    await allow_reading(world, OTHERS)
    response = await client.ask(request)
    assert errors_of(response) == {mine: DENIED, others: ErrorCode.none}
    assert with_records(response) == {others}


@pytest.mark.parametrize("version", VERSIONS)
async def test_a_refusal_has_kafkas_values(world, version):
    request = request_for(FETCH, version, MINE)
    await world.topic(MINE, [1])
    if version >= TOPIC_IDS_SINCE:
        route = replace(world.controller.table.topics[MINE], topic_id=request.topics[0].topic_id)
        world.controller.publish(topics={MINE: route})
    await allow_reading(world)
    assert differences(ANSWERED[FETCH, version], plain(await (await world.client()).ask(request))) == {}
