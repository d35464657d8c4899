"""The modules that are compiled avoid the constructs that mypyc translates wrongly."""

import ast
import tomllib

import pytest

from raylog.compiled import ROOT

pytestmark = pytest.mark.long

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
MODULES = PROJECT["tool"]["hatch"]["build"]["targets"]["wheel"]["hooks"]["custom"]["modules"]


@pytest.mark.parametrize("path", MODULES)
def test_no_finally_block_awaits(path):
    """If such a block suspends, the exception is lost: a cancelled function returns None."""
    blocks = [node.finalbody for node in ast.walk(ast.parse((ROOT / path).read_text())) if isinstance(node, ast.Try)]
    inside = [node for block in blocks for statement in block for node in ast.walk(statement)]
    assert [node.lineno for node in inside if isinstance(node, ast.Await | ast.AsyncWith | ast.AsyncFor)] == []


@pytest.mark.parametrize("path", MODULES)
def test_every_local_that_starts_as_none_is_annotated(path):
    """Otherwise mypyc may take a later read for None, and raise TypeError when the variable has another value."""
    nodes = ast.walk(ast.parse((ROOT / path).read_text()))
    functions = [node for node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    assert [(name.lineno, name.id) for function in functions for name in _starting_as_none(function)] == []


def _starting_as_none(function):
    nodes = list(ast.walk(function))
    stored = [node for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)]
    first = {name.id: name for name in sorted(stored, key=lambda name: (name.lineno, name.col_offset), reverse=True)}
    declared = {node.arg for node in nodes if isinstance(node, ast.arg)}
    declared.update(name for node in nodes if isinstance(node, ast.Global | ast.Nonlocal) for name in node.names)
    assignments = [(target, node.value) for node in nodes if isinstance(node, ast.Assign) for target in node.targets]
    for target, value in assignments:
        is_unpacked = isinstance(target, ast.Tuple) and isinstance(value, ast.Tuple)
        for name, part in zip(target.elts, value.elts, strict=False) if is_unpacked else [(target, value)]:
            if name in first.values() and name.id not in declared and ast.unparse(part) == "None":
                yield name
