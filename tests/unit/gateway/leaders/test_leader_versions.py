"""No role sends an API version that a leader does not serve."""

from raylog.gateway import handlers as gateway_handlers
from raylog.leader import handlers as leader_handlers
from raylog.protocol.fetch_codec import FETCH_KEY
from raylog.protocol.internal.versions import FETCH_BY_ID, FETCH_BY_NAME, INTERNAL_VERSIONS

LEADER_APIS = leader_handlers.served_apis()
GATEWAY_APIS = gateway_handlers.served_apis()
FORWARDED = sorted(LEADER_APIS.keys() & GATEWAY_APIS.keys() - {FETCH_KEY, *INTERNAL_VERSIONS})
"""Any API without a fixed version reaches the leader in the client's version."""


def versions_of(apis):
    return {(api.key, version) for api in apis for version in range(api.min_version, api.max_version + 1)}


def test_leaders_serve_all_that_is_sent():
    assert LEADER_APIS.keys() == {FETCH_KEY, *INTERNAL_VERSIONS, *FORWARDED}
    fixed = {(FETCH_KEY, FETCH_BY_NAME), (FETCH_KEY, FETCH_BY_ID), *INTERNAL_VERSIONS.items()}
    forwarded = versions_of(GATEWAY_APIS[key] for key in FORWARDED)
    assert not (fixed | forwarded) - versions_of(LEADER_APIS.values())
