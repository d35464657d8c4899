"""Resolves a policy's name, ``FILE.py[:Class]`` or ``module:Class``, to a value that any machine can load."""

import json
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from importlib.util import decode_source
from pathlib import Path
from typing import Final

from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
from raylog.model.text.paths import expand_home

_SOURCE_BYTES_MAX: Final = 256 << 10
"""The source is part of the cluster's configuration, which every role and task receives."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PolicySpec:
    name: str
    source: str = ""
    """The text of the policy's file. Empty for a module, which must be installed where the policy runs."""
    options: Mapping[str, object] = field(default_factory=dict)

    @property
    def label(self) -> str:
        """The name without its folder."""
        return os.path.basename(self.name)


def split_name(name: str) -> tuple[str, str]:
    """Return the file or module, and the class or "". Raises InvalidError if the name has neither form."""
    if name.endswith(".py"):
        return name, ""
    place, _, class_name = name.rpartition(":")
    if class_name.isidentifier() and (place.endswith(".py") or all(map(str.isidentifier, place.split(".")))):
        return place, class_name
    raise InvalidError(f"'{name}' does not name a scaling policy: write FILE.py, FILE.py:Class or module:Class.")


def absolute_name(name: str, folder: Path = Path()) -> str:
    """Return the name with its file, if it has one, resolved against ``folder``."""
    return os.path.abspath(folder / expand_home(name)) if split_name(name)[0].endswith(".py") else name


def read_policy(name: str, options: Mapping[str, object] | None = None, folder: Path = Path()) -> PolicySpec:
    """Read the policy's file, without running it. Raises InvalidError."""
    name = absolute_name(name, folder)
    place, _ = split_name(name)
    source = _source_of(Path(place)) if place.endswith(".py") else ""
    return PolicySpec(name=name, source=source, options=checked_options(options or {}))


def configured_policy(config: ClusterConfig) -> PolicySpec:
    return PolicySpec(
        name=config.scaling_policy, source=config.scaling_policy_source, options=config.scaling_policy_options
    )


def checked_options(options: Mapping[str, object]) -> dict[str, object]:
    """Raise InvalidError for an option that JSON cannot carry, such as a date in TOML or YAML."""
    for option, value in options.items():
        try:
            json.dumps({option: value})
        except TypeError, ValueError:
            raise InvalidError(
                f"The scaling policy's option '{option}' may contain only numbers, text, booleans, lists and tables: "
                "put dates and times in quotes."
            ) from None
    return dict(options)


def _source_of(path: Path) -> str:
    try:
        with path.open("rb") as file:
            data = file.read(_SOURCE_BYTES_MAX + 1)
        if len(data) <= _SOURCE_BYTES_MAX:
            return decode_source(data)
    except OSError as error:
        raise InvalidError(f"Cannot read the scaling policy {path} ({error.strerror}): check its path.") from None
    except SyntaxError, ValueError:
        raise InvalidError(f"The scaling policy {path} is not Python source: save it as UTF-8 text.") from None
    raise InvalidError(
        f"The scaling policy {path} exceeds {_SOURCE_BYTES_MAX >> 10} KiB: install it as a module, and name it as "
        "module:Class."
    )
