"""Links to other clusters, as DescribeConfigs shows them and IncrementalAlterConfigs takes orders for them."""

import json
from unittest.mock import AsyncMock

import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.context import GatewayServices, RequestContext
from raylog.model.links import LINK_RESOURCE, Link, LinkDeletion, Promotion, When
from raylog.protocol.messages import request_types
from raylog.protocol.values import i8

DESCRIBE, ALTER = 32, 44


async def described(desk, name=""):
    types = request_types(DESCRIBE, 4)
    resource = types.DescribeConfigsResource(
        resource_type=i8(LINK_RESOURCE), resource_name=name, configuration_keys=None
    )
    answer = await desk.ask(DESCRIBE, 4, resources=(resource,), include_synonyms=False, include_documentation=True)
    return answer.results[0]


async def ordered(desk, *orders, validate_only=False):
    """Give orders for the link 'old'."""
    types = request_types(ALTER, 1)
    configs = tuple(types.AlterableConfig(name=name, config_operation=i8(0), value=value) for name, value in orders)
    resource = types.AlterConfigsResource(resource_type=i8(LINK_RESOURCE), resource_name="old", configs=configs)
    answer = await desk.ask(ALTER, 1, resources=(resource,), validate_only=validate_only)
    return answer.responses[0]


async def test_links_are_one_setting_that_nobody_can_set(desk):
    result = await described(desk)
    [config] = result.configs
    assert (config.name, json.loads(config.value), config.read_only) == ("links", [{"name": "old"}], True)
    missing = await described(desk, "new")
    assert (missing.error_code, missing.error_message) == (ErrorCode.invalid_request, "There is no link 'new'.")


@pytest.mark.parametrize(
    ("order", "details", "called"),
    [
        ("create", {"bootstrap": "k:1", "topics": ["a"]}, Link(name="old", bootstrap="k:1", topics=("a",))),
        (
            "alter",
            {"bootstrap": "k:1", "topics": ["a"], "settings": {"client.id": "x"}, "bytes_per_s": 5},
            Link(name="old", bootstrap="k:1", topics=("a",), settings={"client.id": "x"}, bytes_per_s=5),
        ),
        ("promote", {"topics": ["a"], "when": "ready"}, Promotion(link="old", topics=("a",), when=When.READY)),
        ("delete", {}, LinkDeletion(name="old")),
    ],
)
async def test_an_order_reaches_the_controller(desk, order, details, called):
    result = await ordered(desk, (order, json.dumps(details)))
    assert (result.error_code, result.error_message) == (ErrorCode.none, None)
    assert desk.controller.calls[-1][1] == called


@pytest.mark.parametrize("stored", [False, True])
@pytest.mark.parametrize("sent", [{}, {"all_quotas": False}, {"all_quotas": True}])
async def test_altering_a_link_keeps_an_omitted_choice_of_quotas(desk, monkeypatch, stored, sent):
    monkeypatch.setattr(desk.controller, "links", AsyncMock(return_value=[{"name": "old", "all_quotas": stored}]))
    result = await ordered(desk, ("alter", json.dumps({"bootstrap": "k:1", "topics": ["a"], **sent})))
    assert result.error_code == ErrorCode.none
    assert desk.controller.calls[-1][1].all_quotas is sent.get("all_quotas", stored)


@pytest.mark.parametrize(
    "order",
    [
        ("create", None),
        ("create", "["),
        ("create", "[]"),
        ("create", '{"bootstrap": 5}'),
        ("create", '{"bootstrap": "k:1", "topics": "a"}'),
        ("create", '{"bootstrap": "k:1", "settings": {"a": 1}}'),
        ("create", '{"bootstrap": "k:1", "start_ms": true}'),
        ("promote", '{"when": "soon"}'),
        ("delete", '{"topics": "perhaps"}'),
        ("explode", "{}"),
    ],
)
async def test_an_order_that_makes_no_sense_is_refused(desk, order):
    result = await ordered(desk, order)
    assert result.error_code is ErrorCode.invalid_request
    assert result.error_message
    assert not desk.controller.calls


async def test_an_order_cannot_be_given_to_see_whether_it_is_valid(desk):
    assert (await ordered(desk, ("delete", "{}"), validate_only=True)).error_code is ErrorCode.invalid_request
    assert (await ordered(desk, ("delete", "{}"), ("promote", "{}"))).error_code is ErrorCode.invalid_request
    assert not desk.controller.calls


async def test_links_are_for_those_who_may_alter_the_cluster(desk, monkeypatch):
    asked = []
    monkeypatch.setattr(GatewayServices, "has_acls", True)
    monkeypatch.setattr(RequestContext, "may", lambda _, *need: asked.append(need))
    assert (await described(desk)).error_code is ErrorCode.cluster_authorization_failed
    assert (await ordered(desk, ("delete", "{}"))).error_code is ErrorCode.cluster_authorization_failed
    assert set(asked) == {(7, 4, "kafka-cluster")}
    assert not desk.controller.calls


async def test_without_the_controller_it_has_to_be_asked_again(desk):
    desk.controller.is_away = True
    assert (await described(desk)).error_code is ErrorCode.request_timed_out
    assert (await ordered(desk, ("delete", "{}"))).error_code is ErrorCode.request_timed_out
