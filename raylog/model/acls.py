"""Access control lists, evaluated by the rules of Kafka's StandardAuthorizer.

Enum values match the Kafka protocol. A DENY entry takes precedence over any ALLOW entry.
"""

from collections.abc import Iterable
from enum import IntEnum
from typing import Final, NamedTuple

from raylog.model.audit import AUDIT_TOPIC
from raylog.model.errors import InvalidError
from raylog.model.text.hosts import is_network, is_within, java_host, network


class Resource(IntEnum):
    ANY = 1
    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    DELEGATION_TOKEN = 6
    USER = 7


class Pattern(IntEnum):
    ANY = 1
    MATCH = 2
    """In filters: all patterns that match a name, whatever their type."""
    LITERAL = 3
    PREFIXED = 4


class Operation(IntEnum):
    ANY = 1
    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12
    CREATE_TOKENS = 13
    DESCRIBE_TOKENS = 14
    TWO_PHASE_COMMIT = 15


class Permission(IntEnum):
    ANY = 1
    DENY = 2
    ALLOW = 3


CLUSTER_NAME: Final = "kafka-cluster"
"""The name of the only CLUSTER resource."""
EVERYTHING: Final = "*"
"""The wildcard for a literal resource name, a host, or the user name after ``User:``."""
USER_PREFIX: Final = "User:"

_IMPLIED: Final = {
    Operation.DESCRIBE: {Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER},
    Operation.DESCRIBE_CONFIGS: {Operation.ALTER_CONFIGS},
}
"""For each operation, the operations that imply it: permission for any of them also grants it."""
_DECISIONS_MAX: Final = 20_000


class Acl(NamedTuple):
    """One ALLOW or DENY entry."""

    resource: int
    name: str
    pattern: int
    principal: str
    """``User:alice`` or ``User:*``. Principal types other than ``User`` are stored but never match a client."""
    host: str
    """An address in any form, or a network such as ``10.1.0.0/16``."""
    operation: int
    permission: int

    def applies_to(self, resource: int, name: str) -> bool:
        """Return whether the ACL's resource pattern matches the resource of type ``resource`` called ``name``."""
        if self.resource != resource:
            return False
        return name.startswith(self.name) if self.pattern == Pattern.PREFIXED else self.name in (name, EVERYTHING)

    def covers(self, other: Acl) -> bool:
        """Return whether the ACL's resource pattern matches every resource that the pattern of ``other`` matches."""
        if self.pattern == Pattern.LITERAL and self.name == EVERYTHING:
            return self.resource == other.resource
        if self.pattern == Pattern.LITERAL and other.pattern == Pattern.PREFIXED:
            return False
        is_wildcard = other.pattern == Pattern.LITERAL and other.name == EVERYTHING
        return not is_wildcard and self.applies_to(other.resource, other.name)

    def is_for(self, user: str, host: str) -> bool:
        if self.principal not in (USER_PREFIX + user, USER_PREFIX + EVERYTHING):
            return False
        return self.host in (host, EVERYTHING) or (is_network(self.host) and is_within(host, self.host))

    def with_normalised_host(self) -> Acl:
        """Return the ACL with its host normalised for comparison with client addresses."""
        host = java_host(self.host)
        return self if host == self.host else self._replace(host=host)

    def check(self) -> None:
        """Raise InvalidError if the ACL is invalid."""
        if self.resource not in set(Resource) - {Resource.ANY}:
            raise InvalidError(f"ACLs do not support resource type {self.resource}.")
        if self.resource == Resource.CLUSTER and self.name != CLUSTER_NAME:
            raise InvalidError(f"The cluster's name is '{CLUSTER_NAME}' in ACLs, not '{self.name}'.")
        if not self.name:
            raise InvalidError("The resource has no name.")
        if self.pattern not in (Pattern.LITERAL, Pattern.PREFIXED):
            raise InvalidError("An ACL's resource pattern type must be literal or prefixed.")
        type_, _, name = self.principal.partition(":")
        if not type_ or not name:
            raise InvalidError(f"'{self.principal}' is not a principal: write it as {USER_PREFIX}NAME.")
        if not self.host:
            raise InvalidError(f"The ACL has no host: write '{EVERYTHING}' for all hosts.")
        if is_network(self.host) and network(self.host) is None:
            raise InvalidError(f"'{self.host}' is not a network: write it as 10.1.0.0/16 or 2001:db8::/32.")
        if self.operation not in set(Operation) - {Operation.ANY}:
            raise InvalidError(f"There is no operation {self.operation} to allow or deny.")
        if self.permission not in (Permission.ALLOW, Permission.DENY):
            raise InvalidError("An ACL's permission type must be ALLOW or DENY.")


class AclFilter(NamedTuple):
    """The filter of DescribeAcls and DeleteAcls. None and the ANY values match everything."""

    resource: int
    name: str | None
    pattern: int
    principal: str | None
    host: str | None
    operation: int
    permission: int

    def fits(self, acl: Acl) -> bool:
        return (
            self.resource in (Resource.ANY, acl.resource)
            and self._fits_name(acl)
            and self.principal in (None, acl.principal)
            and (self.host is None or java_host(self.host) == java_host(acl.host))
            and self.operation in (Operation.ANY, acl.operation)
            and self.permission in (Permission.ANY, acl.permission)
        )

    def _fits_name(self, acl: Acl) -> bool:
        if self.pattern == Pattern.MATCH:
            return self.name is None or acl.applies_to(acl.resource, self.name)
        return self.pattern in (Pattern.ANY, acl.pattern) and self.name in (None, acl.name)


class Authorizer:
    """Authorises operations against an immutable set of ACLs."""

    def __init__(self, acls: Iterable[Acl], *, super_users: str = "", allows_by_default: bool = False) -> None:
        """Create an authoriser for ``acls``.

        The users in ``super_users``, such as ``User:alice;User:bob``, are allowed every operation. With
        ``allows_by_default``, all users may access a resource that has no ACLs, unless it is the audit log's topic.
        """
        self._acls = tuple(acl.with_normalised_host() for acl in acls)
        self._by_name: dict[tuple[int, bool, str], list[Acl]] = {}
        """ACLs indexed by resource type, whether the name is a prefix, and name. A client may request every topic, so a
        single decision must not scan all ACLs."""
        for acl in self._acls:
            self._by_name.setdefault((acl.resource, acl.pattern == Pattern.PREFIXED, acl.name), []).append(acl)
        self._prefix_sizes = sorted({len(name) for _, is_prefix, name in self._by_name if is_prefix})
        self._super_users = {principal.strip() for principal in super_users.split(";")}
        self._allows_by_default = allows_by_default
        self._decisions: dict[tuple[str, str, int, int, str], bool] = {}

    def allows(self, user: str, host: str, operation: int, resource: int, name: str) -> bool:
        """Return whether ``user`` may perform the operation on the resource of type ``resource`` called ``name``.
        ``host`` is the client's IP address, normalised by ``java_host``."""
        asked = user, host, operation, resource, name
        decision = self._decisions.get(asked)
        if decision is None:
            if len(self._decisions) >= _DECISIONS_MAX:
                self._decisions.clear()
            decision = self._decisions[asked] = self._evaluate(*asked)
        return decision

    def allows_any(self, user: str, host: str, operation: int, resource: int) -> bool:
        """Return whether the client has an ALLOW entry for the operation on any resource of this type, which none of
        its DENY entries cancels entirely.

        The result is always True for super users, and if ``allow.everyone.if.no.acl.found`` is enabled.
        """
        if USER_PREFIX + user in self._super_users or self._allows_by_default:
            return True
        own = [acl for acl in self._acls if acl.resource == resource and acl.is_for(user, host)]
        same = [acl for acl in own if acl.operation in (operation, Operation.ALL)]
        denied = [acl for acl in same if acl.permission == Permission.DENY]
        return any(acl.permission == Permission.ALLOW and not any(one.covers(acl) for one in denied) for acl in same)

    def _about(self, resource: int, name: str) -> list[Acl]:
        """Return the ACLs of all users whose resource pattern matches this resource: by name, prefix or wildcard."""
        places = [(resource, False, each) for each in {name, EVERYTHING}]
        places += [(resource, True, name[:size]) for size in self._prefix_sizes]
        return [acl for place in places for acl in self._by_name.get(place, ())]

    def _evaluate(self, user: str, host: str, operation: int, resource: int, name: str) -> bool:
        if USER_PREFIX + user in self._super_users:
            return True
        about = self._about(resource, name)
        if not about:
            return self._allows_by_default and (resource, name) != (Resource.TOPIC, AUDIT_TOPIC)
        enough = {operation, Operation.ALL}
        own = [acl for acl in about if acl.is_for(user, host)]
        if any(acl.permission == Permission.DENY and acl.operation in enough for acl in own):
            return False
        enough |= _IMPLIED.get(Operation(operation), set())
        return any(acl.permission == Permission.ALLOW and acl.operation in enough for acl in own)
