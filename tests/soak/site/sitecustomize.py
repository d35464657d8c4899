"""Shrinks Raylog's function caches in the processes of a soak, so that they fill up during the warm-up.

They hold thousands of entries for topics, groups or clients, and would otherwise look like leaks for hours. A cache
without a bound stays as it is.
"""

import functools
from collections.abc import Callable
from typing import Any

_ENTRIES_MAX = 128
_lru_cache = functools.lru_cache


def _small_lru_cache(maxsize: Any = 128, typed: bool = False) -> Any:
    def decorate(function: Callable[..., Any]) -> Any:
        is_raylogs = (getattr(function, "__module__", None) or "").startswith("raylog.")
        return _lru_cache(min(maxsize, _ENTRIES_MAX) if is_raylogs else maxsize, typed)(function)

    return decorate if isinstance(maxsize, int) else _lru_cache(maxsize, typed)


functools.lru_cache = _small_lru_cache  # type: ignore[assignment]
