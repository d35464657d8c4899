"""Manages SCRAM users (KIP-554), ACLs (KIP-140) and client quotas (KIP-546) on any Kafka cluster."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raylog.client.cluster import Cluster
from raylog.client.connection import ask, raise_refusal
from raylog.model.acls import EVERYTHING, USER_PREFIX, Acl, Operation, Pattern, Permission, Resource
from raylog.model.client_quotas import BYTE_RATES, REQUEST_TIME
from raylog.model.errors import InvalidError, RetryError
from raylog.model.security import ITERATIONS, SCRAM_MECHANISMS, salted_passwords
from raylog.model.text.quantities import parse_rate_bytes_s

_DESCRIBE_USERS, _ALTER_USERS = 50, 51
_DESCRIBE_ACLS, _CREATE_ACLS, _DELETE_ACLS = 29, 30, 31
_ACLS_VERSION = 3
_DESCRIBE_QUOTAS, _ALTER_QUOTAS = 48, 49
_QUOTAS_VERSION = 1

Entity = Mapping[str, str | None]
"""A quota entity, as names by entity type, such as ``{"client-id": "etl"}``. The name None means the default entity."""
NO_LIMIT: Final = "none"
"""The text that ``limit_of`` parses as "no quota"."""


# Users


def known_users(cluster: Cluster) -> list[dict[str, Any]]:
    """Return the users and their SCRAM mechanisms. Raises RetryError."""
    response = ask(cluster, _DESCRIBE_USERS, 0, users=None)
    raise_refusal(response, RetryError, "Cannot list users")
    return [
        {"user": result.user, "mechanisms": [SCRAM_MECHANISMS[info.mechanism] for info in result.credential_infos]}
        for result in response.results
    ]


def set_password(cluster: Cluster, name: str, password: str) -> None:
    """Create or replace a user's SCRAM credentials. Raises InvalidError."""
    upsertions = [
        {"name": name, "mechanism": number, "iterations": ITERATIONS, "salt": salt, "salted_password": salted}
        for number, (salt, salted) in salted_passwords(password).items()
    ]
    _alter_users(cluster, [], upsertions)


def delete_user(cluster: Cluster, name: str) -> None:
    """Delete a user's SCRAM credentials. Raises InvalidError if there is no such user."""
    _alter_users(cluster, credentials_of(cluster, name), [])


def credentials_of(cluster: Cluster, name: str) -> list[dict[str, Any]]:
    """Return ``{"name": ..., "mechanism": ...}`` for each SCRAM credential of a user, in the form that
    AlterUserScramCredentials takes for deletions. Raises InvalidError if there is no such user."""
    (found,) = ask(cluster, _DESCRIBE_USERS, 0, users=[{"name": name}]).results
    if found.error_code:
        raise InvalidError(f"There is no user '{name}': see 'raylog users list'.")
    return [{"name": name, "mechanism": info.mechanism} for info in found.credential_infos]


def _alter_users(cluster: Cluster, deletions: list[dict[str, Any]], upsertions: list[dict[str, Any]]) -> None:
    for result in ask(cluster, _ALTER_USERS, 0, deletions=deletions, upsertions=upsertions).results:
        raise_refusal(result, InvalidError, f"User '{result.user}'")


# ACLs


def known_acls(cluster: Cluster) -> list[dict[str, Any]]:
    """Return all ACLs. Raises InvalidError if the cluster does not use authentication."""
    response = ask(cluster, _DESCRIBE_ACLS, _ACLS_VERSION, **_filter(None))
    raise_refusal(response, InvalidError, "Cannot list ACLs")
    found = [
        Acl(
            each.resource_type,
            each.resource_name,
            each.pattern_type,
            one.principal,
            one.host,
            one.operation,
            one.permission_type,
        )
        for each in response.resources
        for one in each.acls
    ]
    return [
        {
            "principal": acl.principal,
            "permission": Permission(acl.permission).name.lower(),
            "operation": Operation(acl.operation).name.lower(),
            "resource": Resource(acl.resource).name.lower(),
            "name": acl.name + (EVERYTHING if acl.pattern == Pattern.PREFIXED else ""),
            "host": acl.host,
        }
        for acl in sorted(found, key=lambda acl: (acl.principal, acl))
    ]


def allow_user(
    cluster: Cluster,
    user: str,
    *,
    produce: Iterable[str] = (),
    consume: Iterable[str] = (),
    groups: Iterable[str] = (),
    transactional_ids: Iterable[str] = (),
    hosts: Sequence[str] = (),
) -> None:
    """Grant permissions to a user, from all hosts unless ``hosts`` is given. A resource name that ends in '*' is a
    prefix pattern. Raises InvalidError."""
    wanted = [
        *((Resource.TOPIC, name, operation) for name in produce for operation in (Operation.WRITE, Operation.CREATE)),
        *((Resource.TOPIC, name, Operation.READ) for name in consume),
        *((Resource.GROUP, name, Operation.READ) for name in groups),
        *((Resource.TRANSACTIONAL_ID, name, Operation.WRITE) for name in transactional_ids),
    ]
    if not wanted:
        raise InvalidError(
            "Specify what to allow: --produce TOPIC, --consume TOPIC, --group GROUP or --transactional-id ID."
        )
    creations = [_allowed(user, host, *each) for each in wanted for host in hosts or (EVERYTHING,)]
    for result in ask(cluster, _CREATE_ACLS, _ACLS_VERSION, creations=creations).results:
        raise_refusal(result, InvalidError, "The ACLs were not changed")


def remove_acls(cluster: Cluster, user: str) -> int:
    """Remove all ACLs of a user, and return how many there were. Raises RetryError."""
    filters = [_filter(USER_PREFIX + user)]
    (result,) = ask(cluster, _DELETE_ACLS, _ACLS_VERSION, filters=filters).filter_results
    raise_refusal(result, RetryError, "No ACL was removed")
    return len(result.matching_acls)


def _allowed(user: str, host: str, resource: Resource, name: str, operation: Operation) -> dict[str, Any]:
    is_prefix = name.endswith(EVERYTHING) and name != EVERYTHING
    return {
        "resource_type": resource,
        "resource_name": name.removesuffix(EVERYTHING) if is_prefix else name,
        "resource_pattern_type": Pattern.PREFIXED if is_prefix else Pattern.LITERAL,
        "principal": USER_PREFIX + user,
        "host": host,
        "operation": operation,
        "permission_type": Permission.ALLOW,
    }


def _filter(principal: str | None) -> dict[str, Any]:
    """Return a filter that matches all ACLs of a principal, or of every principal if it is None."""
    return {
        "resource_type_filter": Resource.ANY,
        "resource_name_filter": None,
        "pattern_type_filter": Pattern.ANY,
        "principal_filter": principal,
        "host_filter": None,
        "operation": Operation.ANY,
        "permission_type": Permission.ANY,
    }


# Quotas


def known_quotas(cluster: Cluster) -> list[tuple[Entity, dict[str, float]]]:
    """Return the quotas of each entity. Raises RetryError."""
    response = ask(cluster, _DESCRIBE_QUOTAS, _QUOTAS_VERSION, components=(), strict=False)
    raise_refusal(response, RetryError, "Cannot list quotas")
    return [
        ({part.entity_type: part.entity_name for part in entry.entity}, {each.key: each.value for each in entry.values})
        for entry in response.entries or ()
    ]


def alter_quotas(cluster: Cluster, entity: Entity, changes: Mapping[str, float | None]) -> None:
    """Change the quotas of an entity. ``changes`` maps each quota's name to its new value, or to None to
    remove it. Raises InvalidError if the cluster rejects the change."""
    entry = {
        "entity": [{"entity_type": kind, "entity_name": name} for kind, name in entity.items()],
        "ops": [{"key": key, "value": rate or 0.0, "remove": rate is None} for key, rate in changes.items()],
    }
    (result,) = ask(cluster, _ALTER_QUOTAS, _QUOTAS_VERSION, entries=[entry], validate_only=False).entries
    raise_refusal(result, InvalidError, "The quota was not changed")


def limit_of(key: str, text: str) -> float | None:
    """Parse the value of the quota ``key``, or return None for ``NO_LIMIT``. The cluster checks the range."""
    if key in BYTE_RATES:
        return rate_of(text)
    try:
        return None if text == NO_LIMIT else float(text.removesuffix("%") if key == REQUEST_TIME else text)
    except ValueError:
        raise InvalidError(f"'{text}' is not a valid {key}: specify a number, or '{NO_LIMIT}'.") from None


def rate_of(text: str) -> float | None:
    if text == NO_LIMIT:
        return None
    if (bytes_s := parse_rate_bytes_s(text)) is None:
        raise InvalidError(f"'{text}' is not a size per second: specify 500kB/s, 10MiB/s or 1Gbit/s, or '{NO_LIMIT}'.")
    return float(round(bytes_s))  # Kafka accepts only whole byte rates
