"""Warns about keyword arguments that have no effect. Ray silently discards the ``read_args`` that it does not know."""

import inspect
import warnings
from collections.abc import Callable, Mapping
from difflib import get_close_matches
from typing import Any, Final

import ray.data

_EQUIVALENTS: Final = {
    "start_offset": "start",
    "end_offset": "end",
    "consumer_config": "client_config",
    "kafka_auth_config": "client_config",
    "group_id": "group",
}
"""Our names for the arguments of ``ray.data.read_kafka`` and of Kafka clients."""


def known_arguments(
    read_args: Mapping[str, Any], function: Callable[..., object], *also_for: Callable[..., object]
) -> dict[str, Any]:
    """Return the ``read_args`` of a call to ``function`` that Ray or a function in ``also_for`` takes, and warn about
    each of the others."""
    known = {
        name
        for callee in (function, *also_for, ray.data.read_datasource)
        for name, parameter in inspect.signature(callee).parameters.items()
        if parameter.kind is parameter.KEYWORD_ONLY
    }
    for name in sorted(read_args.keys() - known):
        warnings.warn(f"{function.__name__} ignores {name}=: {_remedy(name, known)}.", stacklevel=3)
    return {name: value for name, value in read_args.items() if name in known}


def _remedy(name: str, known: set[str]) -> str:
    if name in ("partition", "partitions"):
        return "to select partitions, filter the rows by the column 'partition'"
    if not (similar := get_close_matches(_EQUIVALENTS.get(name, name), known, 1, 0.7)):
        return "remove it"
    if similar[0] in ("start", "end") and "group" in known:
        return "a stream resumes at its group's offsets, which 'raylog groups reset-offsets' sets"
    return f"pass {similar[0]}= instead"
