"""Changes an experiment file's values by dotted keys, such as ``load.0.peak``, before they are validated."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import fields
from datetime import date
from pathlib import PurePath
from typing import Any, Final

from raylog.lab.yaml_text import read_yaml
from raylog.model.errors import InvalidError
from raylog.model.limits import Limits
from raylog.model.settings.broker_config_keys import BROKER_CONFIGS

_KAFKA_SETTINGS: Final = re.compile(r"(cluster\.broker|trace\.config|topics(?:\.\d+)?\.config)\.(.+)")
"""The tables whose keys contain dots."""
_DEPTH_MAX: Final = 8


def setting_of(text: str) -> tuple[str, object]:
    """Parse ``KEY=VALUE`` from a command line. Raises InvalidError."""
    key, equals, value = text.partition("=")
    if not equals or not key.strip():
        raise InvalidError(f"'{text}' is not a setting: write it as KEY=VALUE, such as scaling.down_s=600.")
    return key.strip(), value_of(value)


def value_of(text: str) -> object:
    """Parse a value as an experiment file would. A date stays text, which a policy's options can carry."""
    value = read_yaml(text, f"The value '{text}'")
    return text.strip() if isinstance(value, date) else value


def overridden(document: Any, settings: Mapping[str, object]) -> Any:
    """Return a copy of a parsed file with the settings applied. A value of None removes its key."""
    for key, value in settings.items():
        document = _with(document, _path(key), _plain(value), key)
    return document


def _path(key: str) -> list[str]:
    """Split a key. The name of a limit or broker setting stands for its place in ``cluster``."""
    key = re.sub(r"\[(\d+)\]", r".\1", key)
    if key in BROKER_CONFIGS or key.startswith("raylog."):
        key = f"cluster.broker.{key}"
    elif key.partition(".")[0] in {group.name for group in fields(Limits)}:
        key = f"cluster.limits.{key}"
    if found := _KAFKA_SETTINGS.fullmatch(key):
        return [*found[1].split("."), found[2]]
    return key.split(".", _DEPTH_MAX)


def _plain(value: object) -> object:
    """Convert the paths and NumPy numbers that Python callers pass."""
    if isinstance(value, PurePath):
        return str(value)
    return value.tolist() if hasattr(value, "tolist") else value


def _with(node: Any, path: Sequence[str], value: object, key: str) -> Any:
    """Copy only the containers on the path, which YAML's aliases may share with other places."""
    if not path:
        return value
    step, *rest = path
    if isinstance(node, list):
        if not step.isdecimal() and node:
            return [_with(entry, path, value, key) for entry in node]
        if step not in map(str, range(len(node))):
            raise InvalidError(f"'{key}' cannot be set: its list has a length of {len(node)}, and is numbered from 0.")
        entries = [_with(entry, rest, value, key) if str(at) == step else entry for at, entry in enumerate(node)]
        return [entry for entry in entries if entry is not None]
    if not isinstance(node, Mapping | None):
        raise InvalidError(f"'{key}' cannot be set: the part before '{step}' is a single value, so set that instead.")
    table = dict(node or {})
    if rest or value is not None or step not in table:  # an unknown key stays, so that validation reports it
        table[step] = _with(table.get(step), rest, value, key)
    else:
        del table[step]
    return table
