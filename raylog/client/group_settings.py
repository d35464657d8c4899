"""Reads and changes a group's settings, on Raylog or on Kafka 4.0 and later."""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any, Final, NamedTuple

from raylog.client.cluster import Cluster
from raylog.client.connection import ask, describe_resource
from raylog.model.settings.config_key import ConfigSource, ResourceType

_ALTER_CONFIGS: Final = 44
_SET, _DELETE = 0, 1


class Setting(NamedTuple):
    name: str
    value: str | None
    is_default: bool


def group_settings(cluster: Cluster, group: str) -> list[Setting]:
    """Return all of a group's settings, sorted by name. Raises InvalidError or RetryError."""
    result = describe_resource(cluster, ResourceType.GROUP, group)
    _check(cluster, group, result)
    return sorted(Setting(each.name, each.value, each.config_source != ConfigSource.GROUP) for each in result.configs)


def alter_group_settings(cluster: Cluster, group: str, wanted: Mapping[str, str], unset: Iterable[str]) -> None:
    """Set and remove settings of a group, which need not exist yet. Raises InvalidError or RetryError."""
    configs = [
        *({"name": name, "config_operation": _SET, "value": value} for name, value in wanted.items()),
        *({"name": name, "config_operation": _DELETE, "value": None} for name in unset),
    ]
    resource = {"resource_type": ResourceType.GROUP, "resource_name": group, "configs": configs}
    (result,) = ask(cluster, _ALTER_CONFIGS, 1, resources=[resource], validate_only=False).responses
    _check(cluster, group, result)


def _check(cluster: Cluster, group: str, result: Any) -> None:
    from confluent_kafka import KafkaError

    if result.error_code:
        remedies = {**cluster.remedies, "INVALID_CONFIG": "'raylog groups configs GROUP --all' lists the settings."}
        error = KafkaError(int(result.error_code), *filter(None, [result.error_message]))
        raise replace(cluster, remedies=remedies).translate_error(error, f"Group '{group}'")
