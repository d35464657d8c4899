"""What clients get from the registry when its parser is slow, or when their Avro schemas have comments."""

import asyncio
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

import pytest

from raylog.registry.errors import Code
from raylog.registry.parser import ParserProcess, ParseTimeoutError
from tests.harness.schema_registry import record_type

pytestmark = pytest.mark.long


@pytest.fixture
def before_call(monkeypatch):
    """Return a function that installs a hook, which gets the arguments of each call to a parser process."""
    call = ParserProcess.call

    def install(hook):
        monkeypatch.setattr(ParserProcess, "call", lambda process, *given: (hook(*given), call(process, *given))[1])

    return install


def time_out_if(condition):
    def hook(*given):
        if condition(*given):
            raise ParseTimeoutError("Too slow.")

    return hook


def test_a_timeout_is_an_error_on_every_route_and_is_not_cached(registry, name, before_call):
    old, new = record_type(name, a="int"), record_type(name, a="long")
    registry.register(name, old)
    paths = [f"/compatibility/subjects/{name}/versions{rest}" for rest in ("", "?verbose=true", "/1?verbose=true")]
    before_call(time_out_if(lambda function, *_: function == "incompatibilities"))
    assert [registry.post(path, new) for path in (*paths, f"/subjects/{name}/versions")] == [Code.TIMEOUT] * 4

    # A lookup parses the stored schemas too, and "not found" would be a verdict.
    before_call(time_out_if(lambda _, schema, *__: '"int"' in schema.text))
    assert registry.post(f"/subjects/{name}?normalize=true", new) == Code.TIMEOUT
    assert registry.get(f"/subjects/{name}/versions/1?format=resolved") == Code.TIMEOUT

    before_call(time_out_if(lambda *_: False))
    assert registry.post(paths[0], new) == {"is_compatible": True}


def test_a_slow_comparison_does_not_hold_the_write_lock(registry, name, before_call):
    first, second, third = (record_type(name, a=type_) for type_ in ("int", "long", "double"))
    registry.register(name, first)
    is_comparing, release = threading.Event(), threading.Event()

    def hook(function, *schemas):
        if function == "incompatibilities" and '"double"' in schemas[0].text and '"long"' in schemas[1].text:
            is_comparing.set()
            release.wait()

    # The second version arrives after the third's first plan, so the third is compared with it under the lock.
    log, is_first_write = registry.server._log, iter([True])
    write = log._write

    async def write_after_second(plan):
        if next(is_first_write, False):
            await asyncio.to_thread(registry.register, name, second)
        return await write(plan)

    before_call(hook)
    with patch.object(log, "_write", write_after_second), ThreadPoolExecutor() as threads:
        slow = threads.submit(registry.register, name, third)
        try:
            assert is_comparing.wait(60)
            registry.register(f"{name}-other", record_type(f"{name}_other"))
            assert not slow.done()
        finally:
            release.set()
        assert registry.get(f"/schemas/ids/{slow.result()}/versions") == [{"subject": name, "version": 3}]


@pytest.mark.parametrize("is_import", [False, True])
def test_an_avro_schema_is_returned_without_its_comments(registry, name, is_import):
    schema, subject = record_type(name, a="int"), f":.{name}:subject"
    text = f"// licence\n{json.dumps(schema)[:-1]} /* c */ }}"
    if is_import:
        registry.put(f"/mode/{subject}", mode="IMPORT")
    schema_id = registry.register(subject, text, **({"id": 7} if is_import else {}))
    assert json.loads(registry.get(f"/subjects/{subject}/versions/1")["schema"]) == schema
    assert registry.post(f"/subjects/{subject}", text)["id"] == schema_id
