"""No role sends an API version that a leader does not serve."""

from raylog.gateway import handlers as gateway_handlers
from raylog.leader import handlers as leader_handlers
from raylog.protocol.fetch_codec import FETCH_KEY
from raylog.protocol.internal.versions import FETCH_BY_NAME, INTERNAL_VERSIONS, OWN_VERSIONS_MAX
from raylog.protocol.kafka.records import ProduceRequest
from raylog.protocol.schemas import load_response_schema
from raylog.protocol.topic_produce import PRODUCE
from raylog.protocol.values import ms

LEADER_APIS = leader_handlers.served_apis()
GATEWAY_APIS = gateway_handlers.served_apis()
FORWARDED = sorted(LEADER_APIS.keys() & GATEWAY_APIS.keys() - {FETCH_KEY, *INTERNAL_VERSIONS})
"""Any API without a fixed version reaches the leader in the client's version."""


def versions_of(apis):
    return {(api.key, version) for api in apis for version in range(api.min_version, api.max_version + 1)}


def test_leaders_serve_all_that_is_sent():
    assert OWN_VERSIONS_MAX.keys() == LEADER_APIS.keys()
    forwarded = versions_of(GATEWAY_APIS[key] for key in FORWARDED)
    assert not {(FETCH_KEY, FETCH_BY_NAME), *OWN_VERSIONS_MAX.items(), *forwarded} - versions_of(LEADER_APIS.values())


async def test_an_own_request_does_not_follow_its_class_to_a_newer_version(world, monkeypatch):
    monkeypatch.setitem(OWN_VERSIONS_MAX, PRODUCE, 9)
    response = load_response_schema(PRODUCE, 9)(responses=())
    leader = await world.leader(1, lambda *_: response)
    await world.settled()
    request = ProduceRequest(transactional_id=None, acks=-1, timeout=ms(1000), topic_data=())
    await world.gateway._server.services.leaders.router.send(1, request)
    assert [head.api_version for head in leader.heads] == [9]
