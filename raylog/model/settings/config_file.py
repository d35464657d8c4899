"""Reads the configuration file of ``raylog serve`` and ``raylog start``: TOML, or Kafka's ``server.properties``."""

import re
import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Final

from raylog.model.config import ClusterConfig, flattened
from raylog.model.errors import InvalidError
from raylog.model.settings.server_properties import AUTHORIZER, RACK, is_broker_setting, similar_setting, translate
from raylog.model.text.properties import parse_properties
from raylog.model.text.text_files import read_text
from raylog.model.wal_kinds import WAL_KINDS

_TABLES: Final = ("wal", "broker", "catalog", "limits", "scaling_policy_options")
_TOP_LEVEL: Final = frozenset(each.name for each in fields(ClusterConfig)).difference(_TABLES)
_WAL_URLS: Final = (*(f"{kind}:" for kind in WAL_KINDS), "~")
_DOTTED_NAME: Final = re.compile(r"[a-z][a-z0-9_-]*(\.[\w-]+)+")
_UNQUOTED_PROPERTY: Final = re.compile(
    rf"^{_DOTTED_NAME.pattern} *= *(?!true|false)[A-Za-z/]|^listeners *= *\w", re.MULTILINE
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigFile:
    values: dict[str, Any] = field(default_factory=dict)
    """The settings, for ``ClusterConfig.with_values``."""
    ignored: tuple[str, ...] = ()
    """The names of the Kafka settings that have no effect in Raylog."""
    warnings: tuple[str, ...] = ()
    """One sentence for each setting that is accepted, but probably a mistake."""
    has_authorizer: bool = False
    """Whether the file enables Kafka's standard authorizer, and so expects ACLs to be enforced."""


def read_config_file(path: Path) -> ConfigFile:
    """Read a configuration file, which is in Java's syntax if its name contains ``.properties``.

    Raises InvalidError if it is unreadable or malformed, or with a list of all the settings that are rejected.
    """
    what = f"The configuration file {path}"
    values = _read_kafkas(path, what) if ".properties" in path.name.lower() else _read_toml(path, what)
    rejections: list[str] = []
    accepted: dict[str, Any] = {}
    for name, value in values.items():
        if name in _TABLES and name != "scaling_policy_options" and isinstance(value, Mapping):  # any name is an option
            misplaced = list(_top_level_settings(name, value))
            rejections.extend(
                f"'{each}' does not belong under [{name}]: move it above the first table." for each in misplaced
            )
            value = {key: each for key, each in value.items() if key not in misplaced}
        try:
            _check(name, value)
            accepted[name] = value
        except InvalidError as error:
            rejections.append(str(error))
    broker = flattened(accepted.get("broker", {}))
    translation = translate(broker)
    if rejections := rejections + translation.rejections:
        if len(rejections) == 1:
            raise InvalidError(f"{path}: {rejections[0]}")
        raise InvalidError("\n  ".join([f"{path}: {len(rejections)} settings cannot be used.", *rejections]))
    if "broker" in accepted:
        accepted["broker"] = translation.broker
    if translation.limits:
        accepted["limits"] = translation.limits | accepted.get("limits", {})
    if translation.rack and accepted.setdefault("rack", translation.rack) != translation.rack:
        translation.ignored.append(RACK)
    has_authorizer = bool(broker.get(AUTHORIZER, "").strip())
    return ConfigFile(
        values=accepted,
        ignored=tuple(sorted(translation.ignored)),
        warnings=tuple(translation.warnings),
        has_authorizer=has_authorizer,
    )


def _read_toml(path: Path, what: str) -> dict[str, Any]:
    text = read_text(path, what)
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise InvalidError(f"{what} is not valid TOML: {error}.{_syntax_hint(text)}") from error


def _syntax_hint(text: str) -> str:
    if _UNQUOTED_PROPERTY.search(text):
        return " Put text values in quotes or, if this is Kafka's own file, end its name with .properties."
    return " It contains no-break spaces: replace them with ordinary ones." if "\N{NO-BREAK SPACE}" in text else ""


def _read_kafkas(path: Path, what: str) -> dict[str, Any]:
    """Read ``server.properties``, which may also have Raylog's top-level settings, into the structure of a TOML file.

    Raises InvalidError for a line that does not look like a setting. Such a line may be the rest of a password or a
    key, so the message does not quote it.
    """
    text = read_text(path, what)
    try:
        settings = {name: value.strip() for name, value in parse_properties(text).items()}
    except InvalidError as error:
        raise InvalidError(f"{what} cannot be read: {error}.") from None
    place = "Its first entry"
    for name in settings:
        if not (_DOTTED_NAME.fullmatch(name) or name in _TOP_LEVEL or similar_setting(name)):
            raise InvalidError(
                f"{what} cannot be read. {place} is not a setting: write it as name=value, begin a comment with #, or "
                "end the line before it with a backslash to continue that line."
            )
        place = f"The entry after {name}"
    own = {name: _typed(name, text) for name, text in settings.items() if name in _TOP_LEVEL}
    return own | {"broker": {name: text for name, text in settings.items() if name not in own}}


def _typed(name: str, text: str) -> object:
    """Convert the text of a top-level setting to its type. Invalid text stays, for ``_check`` to reject."""
    kind = type(getattr(ClusterConfig(), name))
    if kind is bool:
        return {"true": True, "false": False}.get(text.lower(), text)
    if kind is int and re.fullmatch(r"[+-]?[0-9]{1,18}", text):
        return int(text)
    # Examples are in TOML. With its quotes, a bucket's URL would be taken for a folder.
    return text[1:-1] if re.fullmatch(r"([\"']).*\1", text) else text


def _top_level_settings(table: str, entries: Mapping[str, Any]) -> Iterator[str]:
    """Yield the top-level settings that are in a table because they were written below its heading."""
    for name, value in entries.items():
        if isinstance(value, Mapping):
            if table == "limits":
                yield from _top_level_settings(table, value)
        elif name in _TOP_LEVEL and not (table == "wal" and str(value).startswith(_WAL_URLS)):
            yield name


def _check(name: str, value: Any) -> None:
    """Raise InvalidError unless this is a valid top-level setting or table."""
    if name not in _TABLES and (of_kafka := list(filter(is_broker_setting, flattened({name: value})))):
        verb = "is a broker setting: move it" if len(of_kafka) == 1 else "are broker settings: move them"
        raise InvalidError(f"{', '.join(of_kafka)} {verb} below a line [broker].")
    ClusterConfig().with_value(name, value)
