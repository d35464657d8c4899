"""What DescribeConfigs tells of topics that are kept as tables."""

import json

from kio.schema.errors import ErrorCode

from raylog.model.acls import Acl, Operation, Pattern, Permission, Resource
from raylog.model.tables import TABLE_RESOURCE
from raylog.protocol.messages import request_types
from raylog.protocol.values import i8

TABLES = [{"topic": "orders", "delay_s": 60.0, "behind_s": 3.0, "fault": "", "size_bytes": None}]


async def test_tables_are_shown_as_json(desk, monkeypatch):
    async def status():
        return {"tables": TABLES}

    monkeypatch.setattr(desk.controller, "status", status)
    types = request_types(32, 1)
    resource = types.DescribeConfigsResource(
        resource_type=i8(TABLE_RESOURCE), resource_name="", configuration_keys=None
    )
    [result] = (await desk.ask(32, 1, resources=(resource,), include_synonyms=False)).results
    assert result.error_code is ErrorCode.none
    assert json.loads(result.configs[0].value) == TABLES


async def test_only_a_reader_of_the_topic_sees_why_a_record_was_rejected(world, monkeypatch):
    async def status():
        quotes = {"rejected_reason": "'4111' is no date.", "warnings": [["lacks values.", "In 'card'.", "Do this."]]}
        return {"tables": [{"topic": topic, **quotes} for topic in ("open", "secret")]}

    monkeypatch.setattr(world.controller, "status", status, raising=False)
    denial = Acl(Resource.TOPIC, "secret", Pattern.LITERAL, "User:*", "*", Operation.READ, Permission.DENY)
    world.controller.publish(acls=(denial,), broker_configs={"allow.everyone.if.no.acl.found": "true"})
    await world.settled()
    types = request_types(32, 1)
    resource = types.DescribeConfigsResource(
        resource_type=i8(TABLE_RESOURCE), resource_name="", configuration_keys=None
    )
    client = await world.client()
    [result] = (await client.ask(types.DescribeConfigsRequest(resources=(resource,), include_synonyms=False))).results
    tables = json.loads(result.configs[0].value)
    assert [table["rejected_reason"] for table in tables] == ["'4111' is no date.", ""]
    assert [table["warnings"][0][1] for table in tables] == ["In 'card'.", ""]
