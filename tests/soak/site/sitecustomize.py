"""Shrinks Raylog's fixed caches in the processes of a soak, so that they fill up during the warm-up.

They hold thousands of entries for topics, groups or clients, and would otherwise look like leaks for hours. A cache
without a bound stays as it is.
"""

import functools
from collections.abc import Callable
from importlib.machinery import SourceFileLoader
from typing import Any

_ENTRIES_MAX = 128
_lru_cache = functools.lru_cache
_execute = SourceFileLoader.exec_module


def _small_lru_cache(maxsize: Any = 128, typed: bool = False) -> Any:
    def decorate(function: Callable[..., Any]) -> Any:
        is_raylogs = (getattr(function, "__module__", None) or "").startswith("raylog.")
        return _lru_cache(min(maxsize, _ENTRIES_MAX) if is_raylogs else maxsize, typed)(function)

    return decorate if isinstance(maxsize, int) else _lru_cache(maxsize, typed)


def _execute_and_shrink(loader: SourceFileLoader, module: Any) -> None:
    _execute(loader, module)
    if module.__name__ == "raylog.storage.reads.small_reads":
        module._BLOCKS_MAX = _ENTRIES_MAX
    elif module.__name__ == "raylog.protocol.topic_produce":
        module.ProduceShapes.__init__.__defaults__ = (_ENTRIES_MAX,)


SourceFileLoader.exec_module = _execute_and_shrink  # type: ignore[assignment,method-assign]
functools.lru_cache = _small_lru_cache  # type: ignore[assignment]
