"""What a gateway tells of producers, and what it hears from them."""

import json
from types import SimpleNamespace

from kio.schema.errors import ErrorCode

from raylog.gateway.producers.watch import QUEUE_TIME
from raylog.model.load import PRODUCER_RESOURCE, by_client
from raylog.model.small_batches import reported_producers
from raylog.protocol.messages import request_types
from raylog.protocol.values import i8
from tests.unit.gateway.handlers.test_telemetry import gauge, push, pushed, subscribe

TOLD = [
    {"client_id": "a", "host": "h", "bytes_per_s": 5.0, "connections": 2},
    {"client_id": "b", "host": "h", "bytes_per_s": 1.0, "waiting_s": 20.0},
    {"client_id": "a", "host": "h", "bytes_per_s": 6.0, "connections": 1, "topic": "orders"},
]


async def test_what_gateways_have_told_is_shown_as_json(desk, monkeypatch) -> None:
    async def producers():
        return TOLD

    monkeypatch.setattr(desk.controller, "producers", producers, raising=False)
    types = request_types(32, 1)
    resource = types.DescribeConfigsResource(
        resource_type=i8(PRODUCER_RESOURCE), resource_name="", configuration_keys=None
    )
    [result] = (await desk.ask(32, 1, resources=(resource,), include_synonyms=False)).results
    assert result.error_code is ErrorCode.none
    waiting, busy = by_client(reported_producers(json.loads(result.configs[0].value)))
    assert waiting.client_id == "b"
    assert (busy.bytes_per_s, busy.connections, busy.topic) == (11.0, 3, "orders")


async def test_a_client_may_tell_how_long_its_records_wait(desk) -> None:
    subscribe(desk, all={"metrics": "*"})
    assert await push(desk, pushed(gauge(QUEUE_TIME, 1500.0))) is ErrorCode.none
    pipeline = desk.services.producers.follow(desk.client, desk.client_id)
    pipeline.record_responses([SimpleNamespace(received_s=0.0, size_bytes=100, batches=1)], 0, 0.0, 0.1)
    [seen] = desk.services.producers.sample(1).producers
    assert seen.queue_s == 1.5
