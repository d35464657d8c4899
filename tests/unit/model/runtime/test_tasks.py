"""A cancellation is not lost while a task waits for several calls."""

import ast
import asyncio
from pathlib import Path

import pytest

from raylog.model.errors import RetryError
from raylog.model.runtime.tasks import gather

ROOT = Path(__file__).parents[4]


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_cancellation_takes_precedence_over_a_failed_call(is_cancelled):
    failing = asyncio.Future()
    caller = asyncio.create_task(gather(failing, asyncio.Future()))
    await asyncio.sleep(0)
    failing.set_exception(RetryError("unavailable"))
    if is_cancelled:
        caller.cancel()
    with pytest.raises(asyncio.CancelledError if is_cancelled else RetryError):
        await caller


def test_the_roles_use_the_gather_that_keeps_cancellations():
    found = [
        f"{path}:{node.lineno}"
        for package in ("actors", "controller", "gateway", "leader", "source", "storage")
        for path in (ROOT / "raylog" / package).rglob("*.py")
        if "asyncio.gather" in (source := path.read_text())
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "asyncio.gather" and not node.keywords
    ]
    assert not found, "use raylog.model.runtime.tasks.gather, or return_exceptions=True"
