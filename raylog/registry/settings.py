"""Looks up and changes the configuration and the mode of a scope, which is a subject or a context.

A subject inherits from its context, and a context from the global scope.
"""

from collections.abc import Mapping
from typing import Any, Final

from raylog.registry import records
from raylog.registry.errors import Code, RegistryError
from raylog.registry.records import CONFIG, MODE, Pair
from raylog.registry.state import CONTRACT_SETTINGS, RegistryState
from raylog.registry.subjects import GLOBAL_SCOPE, check_scope, context_of, qualified

LEVEL: Final = "compatibilityLevel"
READWRITE: Final = "READWRITE"
READONLY: Final = "READONLY"
IMPORT: Final = "IMPORT"
_OVERRIDE: Final = "READONLY_OVERRIDE"
_MODES: Final = (READWRITE, READONLY, _OVERRIDE, IMPORT)
_CHOICES: Final = {
    LEVEL: ("NONE", "BACKWARD", "FORWARD", "FULL", "BACKWARD_TRANSITIVE", "FORWARD_TRANSITIVE", "FULL_TRANSITIVE"),
    "compatibilityPolicy": ("STRICT", "LENIENT"),
}
_PLAIN_SETTINGS: Final = {"alias": str, "normalize": bool, "compatibilityGroup": str}


def _inherited(scope: str) -> tuple[str, ...]:
    return GLOBAL_SCOPE, qualified("", context_of(scope)), scope


def config_of(state: RegistryState, scope: str) -> dict[str, Any]:
    config: dict[str, Any] = {LEVEL: "BACKWARD"}
    for each in _inherited(scope):
        config |= state.setting(CONFIG, each).fields
    return config


def mode_of(state: RegistryState, scope: str) -> str:
    modes = [READWRITE, *filter(None, (state.setting(MODE, each).fields.get("mode") for each in _inherited(scope)))]
    return _OVERRIDE if _OVERRIDE in modes else modes[-1]


def without_alias(state: RegistryState, subject: str) -> str:
    """Return the subject for which this one is an alias, or else the subject itself."""
    alias = state.setting(CONFIG, subject).fields.get("alias")
    return qualified(alias, context_of(subject)) if alias else subject


def require_writable(state: RegistryState, scope: str) -> None:
    if mode_of(state, scope) not in (READWRITE, IMPORT):
        what = f"Subject {scope}" if scope else "The registry"
        raise RegistryError(Code.NOT_PERMITTED, f"{what} is in read-only mode: set its mode to READWRITE.")


def change_config(state: RegistryState, scope: str, request: Mapping[str, Any]) -> list[Pair]:
    """Return the ``_schemas`` records that merge a request's settings into a subject's or context's configuration.

    Raises RegistryError if a setting is invalid, or if the subject or context is read-only.
    """
    check_scope(scope)
    fields = dict(state.setting(CONFIG, scope).fields)
    for name, value in {**request, LEVEL: request.get("compatibility")}.items():
        if value is None:
            continue
        if name in _CHOICES:
            fields[name] = _choice(name, value, _CHOICES[name], Code.INVALID_LEVEL)
        elif name in CONTRACT_SETTINGS:
            fields[name] = CONTRACT_SETTINGS[name](value)
        elif kind := _PLAIN_SETTINGS.get(name):
            if not isinstance(value, kind):
                raise RegistryError(Code.BAD_REQUEST, f"{name} must be {'a string' if kind is str else 'a boolean'}.")
            fields[name] = value
    require_writable(state, scope)
    return [records.of_setting(CONFIG, scope, fields)]


def as_stored(request: Mapping[str, Any]) -> dict[str, Any]:
    """Return an accepted request to change a configuration, with its choices spelled as they are stored."""
    choices = ("compatibility", *_CHOICES)
    return {name: str(value).upper() if name in choices else value for name, value in request.items()}


def parse_mode(value: object) -> str:
    return _choice("mode", value, _MODES, Code.INVALID_MODE)


def change_mode(state: RegistryState, scope: str, mode: str, *, is_forced: bool) -> list[Pair]:
    """Return the ``_schemas`` records that set the mode of a subject or context.

    Raises RegistryError for a switch to IMPORT while it has schemas, unless ``is_forced``.
    """
    check_scope(scope)
    starts_import = mode == IMPORT and mode_of(state, scope) != IMPORT
    if starts_import and not is_forced:
        scopes = state.subjects if scope == GLOBAL_SCOPE else [scope]
        if any(not version.is_deleted for each in scopes for version in state.in_scope(each)):
            raise RegistryError(Code.NOT_PERMITTED, "Cannot import, because schemas exist: add force=true.")
    return [records.of_setting(MODE, scope, {"mode": mode})]


def _choice(name: str, value: object, choices: tuple[str, ...], code: Code) -> str:
    if str(value).upper() not in choices:
        raise RegistryError(code, f"Invalid {name}: use one of {', '.join(choices)}.")
    return str(value).upper()
