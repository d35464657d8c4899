"""One test's garbage cannot fail a later test that parses source code (``tests.harness.ast_guard``)."""

import ast
import asyncio
import gc

import pytest


def abandon_failed_future():
    future = asyncio.get_running_loop().create_future()
    try:
        int("not a number")
    except ValueError as error:
        future.set_exception(error)  # the traceback refers to this frame, which makes a reference cycle


async def test_source_is_parsed_while_an_abandoned_future_awaits_collection(caplog):
    statements = gc.get_threshold()[0]  # enough allocations to start a collection
    gc.collect()
    abandon_failed_future()
    assert len(ast.parse("a = 1\n" * statements).body) == statements
    gc.collect()
    assert "not a number" in caplog.text


def test_garbage_collection_resumes_after_a_syntax_error():
    with pytest.raises(SyntaxError):
        ast.parse("a =")
    assert gc.isenabled()
