"""Keeps ``ast.parse`` from raising a spurious SystemError before Python 3.11.8 (CPython's gh-106905).

In those versions, a call fails if another call starts before it returns. The garbage collector can cause that: asyncio
logs an abandoned future's exception from its destructor, and formatting a traceback parses its source lines.
"""

import ast
import sys

from tests.harness.python_gc import gc_paused


def guard_ast_parse() -> None:
    """Replace the function itself, because pytest, Hypothesis and ``inspect`` call it too."""
    if sys.version_info < (3, 11, 8):
        ast.parse = gc_paused()(ast.parse)
