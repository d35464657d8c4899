"""Describes config changes and Raylog's admin commands for the audit log, with their secrets redacted.

A value is recorded only if it is known to be harmless. Requests are recorded before they are validated, so they may
contain secrets in settings that Raylog rejects.
"""

import json
import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from raylog.gateway.audit.records import Fields, Target
from raylog.gateway.handlers.common.reports import COMMANDS
from raylog.model import admin
from raylog.model.links import LINK_RESOURCE
from raylog.model.settings import broker_config_keys
from raylog.model.settings.client_metrics import CLIENT_METRICS
from raylog.model.settings.config_key import SET, ConfigKey, ResourceType
from raylog.model.settings.group_config import GROUP_CONFIGS
from raylog.model.settings.topic_config import TOPIC_CONFIGS

REDACTED: Final = "[redacted]"
RESOURCE_NAMES: Final[Mapping[int, str]] = {
    **{kind: kind.name.lower() for kind in ResourceType},
    LINK_RESOURCE: "link",
    admin.NODE_RESOURCE: "node",
    admin.PAST_RESOURCE: "topic",
}
_DEFINITIONS: Final[Mapping[int, Callable[[str], ConfigKey | None]]] = {
    ResourceType.TOPIC: TOPIC_CONFIGS.get,
    ResourceType.BROKER: broker_config_keys.find,
    ResourceType.GROUP: GROUP_CONFIGS.get,
    ResourceType.CLIENT_METRICS: CLIENT_METRICS.get,
}
_SENSITIVE: Final = re.compile(r"password|secret|token|(^|\.)(ssl|sasl)\.")
_OPERATIONS: Final = dict(enumerate(("set", "delete", "append", "subtract")))
_PUBLIC_ARGUMENTS: Final = frozenset(
    {
        "as",
        "at_ms",
        "bootstrap",
        "bytes_per_s",
        "ignored",
        "is_forced",
        "keeps_source",
        "start_ms",
        "topics",
        "when",
        "all_quotas",
    }
)


def public_value(resource_type: int, name: str, value: str | None) -> str | None:
    """Return a setting's value for the audit log, redacted if the setting is unknown, read-only or security-related."""
    key = _DEFINITIONS[resource_type](name) if resource_type in _DEFINITIONS else None
    is_public = key is not None and key.dynamic and not _SENSITIVE.search(name)
    return value if is_public or value is None else REDACTED


def config_target(resource: Any) -> Target:
    """Describe the changes to one resource in an AlterConfigs or IncrementalAlterConfigs request, for the audit log.

    Values that may be secret are redacted.
    """
    kind = resource.resource_type
    details: dict[str, Any] = {}
    for config in resource.configs:
        if kind in COMMANDS:
            details[config.name] = config.value if config.value in COMMANDS[kind].values else _arguments(config.value)
        else:
            operation = _OPERATIONS.get(getattr(config, "config_operation", SET), "unknown")
            details.setdefault(operation, {})[config.name] = public_value(kind, config.name, config.value)
    return Target(RESOURCE_NAMES.get(kind, "unknown"), resource.resource_name, details)


def _arguments(text: str | None) -> Fields | str:
    try:
        arguments = json.loads(text or "{}")
    except ValueError, RecursionError:
        return REDACTED
    if not isinstance(arguments, dict):
        return REDACTED
    return {name: _argument(name, value) for name, value in arguments.items()}


def _argument(name: str, value: object) -> object:
    if isinstance(value, dict):
        return dict.fromkeys(value, REDACTED)
    parts = value if isinstance(value, list) else [value]
    # An address with "@" may include credentials.
    is_plain = all(isinstance(part, int) or (isinstance(part, str) and "@" not in part) for part in parts)
    return value if name in _PUBLIC_ARGUMENTS and is_plain else REDACTED
