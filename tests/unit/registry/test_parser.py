"""The parser's time limit, and the sharing of its processes among subjects."""

import asyncio
import json
import threading
from contextlib import closing
from types import SimpleNamespace

import pytest

from raylog.registry import parser
from raylog.registry.parser import ParserPool, ParserProcess, ParseTimeoutError
from raylog.registry.schema import AVRO, JSON, Resolved, Schema
from raylog.values.schema_registry import SchemaRegistry
from tests.harness.schema_registry import record_type


@pytest.fixture
def calls(monkeypatch):
    """Replace the processes' calls. Those of the function ``slow`` block until ``calls.release`` is set."""
    calls = SimpleNamespace(made=[], release=threading.Event())

    def call(process, function, argument):
        with process._lock:
            calls.made.append(argument)
            if function == "slow":
                calls.release.wait()
            return argument

    monkeypatch.setattr(ParserProcess, "call", call)
    monkeypatch.setattr(parser, "_BUSY_S", 0.01)
    return calls


@pytest.fixture
async def pool(calls):
    with closing(ParserPool(1.0)) as pool:
        yield pool
        calls.release.set()


async def test_a_subjects_slow_calls_leave_a_process_for_other_subjects(pool, calls):
    slow = [asyncio.create_task(pool.call("a", "slow", number % 10)) for number in range(20)]
    await asyncio.sleep(0)
    assert await pool.call("b", "fast", "other") == "other"
    assert not any(each.done() for each in slow)
    calls.release.set()
    assert await asyncio.gather(*slow) == [*range(10)] * 2
    assert len(calls.made) == 11


async def test_a_cancelled_call_keeps_its_process_and_caches_its_result(pool, calls):
    slow = asyncio.create_task(pool.call("a", "slow", 1))
    await asyncio.sleep(0)
    slow.cancel()
    assert await pool.call("b", "fast", 2) == 2
    calls.release.set()
    assert [await pool.call(subject, "slow", 1) for subject in "ab"] == [1, 1]
    assert sorted(calls.made) == [1, 2]


async def test_a_full_cache_keeps_its_recently_used_results(pool, calls, monkeypatch):
    monkeypatch.setattr(parser, "_CACHE_BYTES_MAX", 500)
    for argument in "abacab":
        await pool.call("subject", "fast", argument)
    assert calls.made == list("abcb")


def test_a_decoder_does_not_take_a_timeout_for_an_unusable_schema(monkeypatch):
    outcomes = [ParseTimeoutError("Too slow."), {}]

    def call(*_):
        if isinstance(outcome := outcomes.pop(0), Exception):
            raise outcome
        return outcome

    monkeypatch.setattr(ParserProcess, "call", call)
    registry = SchemaRegistry(SimpleNamespace(by_id=lambda _: ("subject", Schema(JSON, "{}")), version=None))
    with pytest.raises(ParseTimeoutError):
        registry.registered(b"\0\0\0\0\1{}")
    assert registry.registered(b"\0\0\0\0\1{}")[0].type == JSON


@pytest.mark.long
def test_a_check_that_never_ends_fails_only_its_own_call():
    default = "matches neither branch"
    for _ in range(60):
        default = {"x": default}
    tree = record_type("A", x=["A", record_type("B", x=["A", "B"])])
    schema = {"type": "record", "name": "R", "fields": [{"name": "tree", "type": tree, "default": default}]}
    with closing(ParserProcess(2.0)) as process:
        with pytest.raises(ParseTimeoutError, match="within 2 s"):
            process.call("check_new", Resolved(AVRO, json.dumps(schema)))
        assert process.call("canonical", Resolved(AVRO, '{"type": "int"}')) == '"int"'
