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
