"""The audit log's classification of APIs, and the contents of its records."""

import json
from types import SimpleNamespace

import pytest
from kio.schema.errors import ErrorCode

from raylog.gateway.audit.apis import NOT_RECORDED, RECORDED, audited
from raylog.gateway.audit.records import Outcome, Target, encode, event
from raylog.gateway.audit.results import outcome_of
from raylog.gateway.audit.settings import RESOURCE_NAMES, config_target
from raylog.gateway.handlers import served_apis
from raylog.gateway.handlers.common.reports import COMMANDS
from raylog.model.audit import RECORD_BYTES_MAX
from raylog.model.links import LINK_RESOURCE
from raylog.model.settings.config_key import ResourceType


def test_every_api_and_command_is_classified():
    assert sorted([*RECORDED, *NOT_RECORDED]) == sorted(api.name for api in served_apis().values())
    assert COMMANDS.keys() <= RESOURCE_NAMES.keys()


def test_produce_and_fetch_keep_their_handlers():
    apis = served_apis()
    unchanged = {api.name for key, api in audited(apis, log=None).items() if api is apis[key]}
    assert {"Produce", "Fetch", "ShareFetch"} <= unchanged == NOT_RECORDED


@pytest.mark.parametrize("character", ["x", "\0", "😀", "\ud800"], ids=["ascii", "control", "emoji", "surrogate"])
def test_an_oversized_record_keeps_who_did_what(character):
    text = character * 3000
    origin = {"action": "AlterConfigs", "principal": text, "client": {"host": "10.0.0.1", "id": text}}
    target = Target("topic", "t" * 249, {"set": {f"{number}{text}": [text] * 9 for number in range(9)}})
    encoded = encode(event(origin, target, Outcome("success")), 1500).value
    record = json.loads(encoded)
    assert len(encoded) <= RECORD_BYTES_MAX
    assert record["truncated"] and record["time"] == "1970-01-01T00:00:01.500Z"
    assert (record["client"]["host"], record["resource"]["name"]) == ("10.0.0.1", target.name)


@pytest.mark.parametrize(
    ("kind", "name", "value"),
    [
        (ResourceType.BROKER, "listener.name.outside.ssl.key.password", "hunter2"),
        (ResourceType.BROKER, "sasl.oauthbearer.jwks.endpoint.url", "https://idp.invalid/?key=hunter2"),
        (ResourceType.TOPIC, "unknown", "hunter2"),
        (77, "retention.ms", "hunter2"),
        (LINK_RESOURCE, "create", '{"settings": {"sasl.password": "hunter2"}}'),
        (LINK_RESOURCE, "create", '{"settings": "hunter2", "other": "hunter2", "topics": [["hunter2"]]}'),
        (LINK_RESOURCE, "create", '{"bootstrap": "me:hunter2@kafka.invalid:9092"}'),
        (LINK_RESOURCE, "create", '{"malformed": hunter2'),
        (LINK_RESOURCE, "create", '"hunter2"'),
    ],
)
def test_possible_secrets_are_redacted(kind, name, value):
    configs = [SimpleNamespace(name=name, value=value)]
    details = json.dumps(config_target(SimpleNamespace(resource_type=kind, resource_name="x", configs=configs)).details)
    assert name in details and "hunter2" not in details


def test_a_timeout_is_not_reported_as_a_failure():
    assert outcome_of({ErrorCode.request_timed_out}).result == "unknown"
    assert outcome_of({ErrorCode.none, ErrorCode.offset_out_of_range}).result == "partial"
