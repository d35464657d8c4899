"""Parses client properties from the command line and the environment. They may hold secrets, so errors identify an
entry by its position, and never quote it."""

import os
import re
from collections.abc import Iterable, Mapping
from typing import Final

from raylog.model.errors import InvalidError
from raylog.protocol.client.properties import ALIASES, BOOTSTRAP_SERVERS, ClientProperties

PROPERTIES_VARIABLE: Final = "RAYLOG_PROPERTIES"

_ENTRY: Final = re.compile(r"""([^\s='"]+=)?(['"])(.*?)\2(?!\S)|\S+""", re.DOTALL)
"""An entry that is quoted as a whole or after its equals sign, or a word. Other quotes and all backslashes are ordinary
characters, which passwords may contain."""
_UNKNOWN: Final = re.compile(r'No such configuration property: "(.*)"', re.DOTALL)


def properties_of(entries: Iterable[str], source: str) -> dict[str, str]:
    """Parse ``NAME=VALUE`` entries. ``source`` is the option or variable that they come from. Raises InvalidError."""
    properties = {}
    for number, entry in enumerate(entries, start=1):
        name, separator, value = entry.partition("=")
        if not separator or not name:
            raise InvalidError(
                f"Entry {number} of {source} is not a property: write it as NAME=VALUE, and quote a value that "
                "contains spaces."
            )
        properties[name] = value
    return properties


def environment_properties() -> dict[str, str]:
    """Return the properties in ``RAYLOG_PROPERTIES``, which are separated by white space. Raises InvalidError."""
    return properties_of(_environment_entries(), PROPERTIES_VARIABLE)


def _environment_entries() -> list[str]:
    entries = _ENTRY.finditer(os.environ.get(PROPERTIES_VARIABLE, ""))
    return [f"{entry[1] or ''}{entry[3]}" if entry[2] else entry[0] for entry in entries]


def split_bootstrap(properties: Mapping[str, str]) -> tuple[str, dict[str, str]]:
    """Return the bootstrap servers among the properties, which may be empty, and the other properties. Left among
    them, the servers would apply to librdkafka's clients but not to direct connections."""
    others = {name: value for name, value in properties.items() if ALIASES.get(name, name) != BOOTSTRAP_SERVERS}
    return ClientProperties(properties).text(BOOTSTRAP_SERVERS), others


def without_values(message: str, properties: Mapping[str, str]) -> str:
    """Remove the values of ``properties`` from librdkafka's message about an invalid configuration.

    An unknown name in ``RAYLOG_PROPERTIES`` is removed too, because it may be part of an unquoted password.
    """
    if (unknown := _UNKNOWN.fullmatch(message)) is not None:
        for number, entry in enumerate(_environment_entries(), start=1):
            if entry.startswith(f"{unknown[1]}="):
                return f"entry {number} of {PROPERTIES_VARIABLE} has a name that librdkafka does not know"
        return message
    parts = {part.strip() for value in properties.values() for part in (str(value), *str(value).split(","))}
    for part in sorted(filter(None, parts), key=len, reverse=True):
        message = re.sub(rf"(?<![\w.-]){re.escape(part)}(?![\w.-])", "…", message)
    return message
