"""Refuses keyword arguments that would have no effect. Ray silently discards unknown ``read_args``."""

import inspect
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


def check_arguments(
    read_args: Mapping[str, Any], function: Callable[..., object], *also_for: Callable[..., object]
) -> None:
    """Raise TypeError unless Ray or a function in ``also_for`` takes all ``read_args`` of a call to ``function``."""
    known = {
        name
        for callee in (function, *also_for, ray.data.read_datasource)
        for name, parameter in inspect.signature(callee).parameters.items()
        if parameter.kind is parameter.KEYWORD_ONLY
    }
    if unknown := read_args.keys() - known:
        raise TypeError(f"{function.__name__} does not take {min(unknown)}=: {_remedy(min(unknown), known)}.")


def _remedy(name: str, known: set[str]) -> str:
    if name in ("partition", "partitions"):
        return "to select partitions, filter the rows by the column 'partition'"
    if not (similar := get_close_matches(_EQUIVALENTS.get(name, name), known, 1, 0.7)):
        return "remove it"
    if similar[0] in ("start", "end") and "group" in known:
        return "a stream resumes at its group's offsets, which 'raylog groups reset-offsets' sets"
    return f"pass {similar[0]}= instead"
