"""The API of the users page: credentials and ACLs."""

import threading
from collections.abc import Iterable, Mapping
from typing import Any, Final

from raylog.client.access import allow_user, delete_user, known_acls, known_users, remove_acls, set_password
from raylog.console.registry import ApiRequest, Page, handles
from raylog.model.acls import EVERYTHING, USER_PREFIX
from raylog.model.errors import InvalidError

PAGE = Page(name="users", title="Users", order=50)

_KINDS: Final = ("produce", "consume", "groups", "transactional_ids", "hosts")
_PASSWORDS: Final = threading.Lock()
"""Kafka creates and replaces credentials with the same request, so a check must precede it without interruption."""


@handles("GET", "/users", describes_cluster=True)
def users(request: ApiRequest) -> Any:
    """Return users with their ACLs. If ACLs cannot be listed, as on a cluster without authentication, ``acls_error``
    gives the reason."""
    logins = {row["user"]: row["mechanisms"] for row in known_users(request.cluster)}
    error, rights = "", {}
    try:
        rights = rights_by_user(known_acls(request.cluster))
    except InvalidError as refusal:
        error = str(refusal)
    return {
        "acls_error": error,
        "users": [
            {"user": name, "mechanisms": logins.get(name, []), "rights": rights.get(name, [])}
            for name in sorted({*logins, *rights})
        ],
    }


def rights_by_user(acls: Iterable[Mapping[str, Any]]) -> dict[str, list[dict[str, Any]]]:
    """Group ACLs by user, merging ACLs that differ only in their operation. ``acls`` has the format of ``raylog acls
    list --json``."""
    found: dict[str, dict[tuple[str, ...], list[str]]] = {}
    for acl in acls:
        thing = (acl["permission"], acl["resource"].replace("_", " "), acl["name"], acl["host"])
        own = found.setdefault(acl["principal"].removeprefix(USER_PREFIX), {})
        own.setdefault(thing, []).append(acl["operation"].replace("_", " "))
    return {
        user: [
            {
                "is_denied": permission == "deny",
                "operations": operations,
                "resource": resource,
                "name": name,
                "host": "" if host == EVERYTHING else host,
            }
            for (permission, resource, name, host), operations in sorted(own.items())
        ]
        for user, own in found.items()
    }


@handles("POST", "/users", describes_cluster=True)
def create(request: ApiRequest) -> Any:
    name = request.text("user")
    with _PASSWORDS:
        if _has_password(request, name):
            raise InvalidError(f"The user '{name}' already exists: choose another name, or use Password in its row.")
        set_password(request.cluster, name, request.text("password"))
    return {}


@handles("POST", "/users/{user}/password", describes_cluster=True)
def password(request: ApiRequest) -> Any:
    name = request.names["user"]
    with _PASSWORDS:
        if not _has_password(request, name):
            raise InvalidError(f"There is no user '{name}': create it with New user.")
        set_password(request.cluster, name, request.text("password"))
    return {}


def _has_password(request: ApiRequest, name: str) -> bool:
    return any(row["user"] == name for row in known_users(request.cluster))


@handles("POST", "/users/{user}/rights")
def allow(request: ApiRequest) -> Any:
    wanted = {kind: request.body.get(kind) or [] for kind in _KINDS}
    for kind, names in wanted.items():
        if not isinstance(names, list) or not all(isinstance(name, str) and name for name in names):
            raise InvalidError(f"'{kind}' must be a list of names.")
    if not any(names for kind, names in wanted.items() if kind != "hosts"):
        raise InvalidError("Specify at least one topic, group or transactional id to grant access to.")
    allow_user(request.cluster, request.names["user"], **wanted)
    return {}


@handles("DELETE", "/users/{user}/rights")
def disallow(request: ApiRequest) -> Any:
    return {"removed": remove_acls(request.cluster, request.names["user"])}


@handles("DELETE", "/users/{user}", describes_cluster=True)
def delete(request: ApiRequest) -> Any:
    """Delete a user's passwords. The ACLs remain, because the same principal may authenticate in another way."""
    delete_user(request.cluster, request.names["user"])
    return {}
