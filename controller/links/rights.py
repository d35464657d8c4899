"""Reads a source cluster's ACLs, client quotas and SCRAM users, and decides which ACLs and quotas to replicate.

- Only changes are replicated: additions and removals in the source are applied here. A local change stays until the
  source changes the same entry.
- Topic ACLs are replicated only for the link's topics. An ACL that also covers other topics becomes one literal ACL per
  topic of the link.
- Cluster ACLs must be granted manually, except for IdempotentWrite, which old producers need.
- The ACLs of the link's own user are not replicated.
- Quotas other than byte rates are replicated only on request. Requests cost more CPU time here than in Kafka, and
  clients may share the address of a load balancer, so the source's values could throttle migrated clients.
- Removals do not reach what has migrated (``removals``).
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.controller.links.removals import Removals
from raylog.controller.metadata.records import AclsChanged, ClientQuotasSet, EntityQuotas, Record, SourceFollowed
from raylog.controller.metadata.state import MetadataState
from raylog.model.acls import EVERYTHING, USER_PREFIX, Acl, Operation, Pattern, Permission, Resource
from raylog.model.client_quotas import BYTE_RATES, QUOTA_KEYS, Entity, altered, checked_entity
from raylog.model.errors import InvalidError
from raylog.model.links import Link
from raylog.protocol.kafka.configs import DescribeClientQuotasRequest
from raylog.protocol.kafka.security import DescribeAclsRequest, DescribeUserScramCredentialsRequest
from raylog.protocol.values import i8
from raylog.source.cluster import SourceCluster

_ALL_ACLS: Final = DescribeAclsRequest(
    resource_type_filter=i8(Resource.ANY),
    resource_name_filter=None,
    pattern_type_filter=i8(Pattern.ANY),
    principal_filter=None,
    host_filter=None,
    operation=i8(Operation.ANY),
    permission_type=i8(Permission.ANY),
)
_ALL_QUOTAS: Final = DescribeClientQuotasRequest(components=(), strict=False)
_ALL_USERS: Final = DescribeUserScramCredentialsRequest(users=())
"""Requests all users. None does too, but Kafka 4.1 then closes the connection if the caller is not authorised."""
_FORBIDDEN: Final = "the link's user lacks {right} on the source cluster."
_NOT_THERE: Final = {ErrorCode.security_disabled, ErrorCode.resource_not_found}


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceRights:
    acls: tuple[Acl, ...] | None
    """The source's ACLs, or None if it did not return them."""
    quotas: Mapping[Entity, Mapping[str, float]] | None
    """The client quotas of each entity, or None if the source did not return them."""
    users: tuple[str, ...]
    """The users with SCRAM credentials. The source never reveals their passwords."""
    notes: tuple[str, ...]
    """Why some of the information is missing, in cases that an operator can fix."""


async def fetch_rights(source: SourceCluster) -> SourceRights:
    """Fetch the source's ACLs, quotas and users. Raises RetryError if it is unavailable."""
    notes: list[str] = []
    acls = await _ask(source, _ALL_ACLS, 1, 3, notes, "ACLs are not replicated", "Describe")
    quotas = await _ask(source, _ALL_QUOTAS, 0, 1, notes, "Client quotas are not replicated", "DescribeConfigs")
    users = await _ask(source, _ALL_USERS, 0, 0, notes, "Users cannot be listed", "Describe")
    return SourceRights(
        acls=None
        if acls is None
        else tuple(_acl(resource, acl) for resource in acls.resources for acl in resource.acls),
        quotas=None if quotas is None else {_entity(each): _values(each) for each in quotas.entries or ()},
        users=() if users is None else tuple(sorted(each.user for each in users.results if each.credential_infos)),
        notes=tuple(notes),
    )


async def _ask(
    source: SourceCluster, request: Payload, lowest: int, highest: int, notes: list[str], effect: str, right: str
) -> Any:
    """Send a request to a link's source cluster, using an API version from ``lowest`` to ``highest``. Return the
    response, or None if the source rejects the request.

    A rejection adds a warning to ``notes``, unless the source simply has no such data. The warning begins with
    ``effect``, such as "ACLs are not replicated". If access was denied, it names ``right`` as the missing permission.
    """
    try:
        response = await source.ask(request, lowest=lowest, highest=highest)
    except InvalidError as error:  # the source supports no suitable API version
        notes.append(f"{effect}: {error}")
        return None
    if response.error_code is ErrorCode.none:
        return response
    if response.error_code is ErrorCode.cluster_authorization_failed:
        notes.append(f"{effect}: {_FORBIDDEN.format(right=right)}")
    elif response.error_code not in _NOT_THERE:
        notes.append(f"{effect}: the source returned {response.error_code.name}.")
    return None


def _acl(resource: Any, acl: Any) -> Acl:
    return Acl(
        resource=int(resource.resource_type),
        name=str(resource.resource_name),
        pattern=int(resource.pattern_type),
        principal=str(acl.principal),
        host=str(acl.host),
        operation=int(acl.operation),
        permission=int(acl.permission_type),
    )


def _entity(entry: Any) -> Entity:
    return tuple(sorted((str(part.entity_type), part.entity_name) for part in entry.entity))


def _values(entry: Any) -> dict[str, float]:
    return {str(each.key): float(each.value) for each in entry.values}


class Decided(NamedTuple):
    records: tuple[Record, ...]
    notes: tuple[str, ...]
    """One sentence for each item that is not replicated."""


def follow_rights(state: MetadataState, link: Link, seen: SourceRights, moved: Collection[str] | None) -> Decided:
    """Return the records that replicate the source's changes. ``moved`` names the groups that have migrated to this
    cluster, and is None until their coordinators have reported."""
    before = state.followed.get(link.name, SourceFollowed(name=link.name))
    notes: list[str] = []
    records: list[Record] = []
    acls, quotas = before.acls, before.client_quotas
    removals = Removals(state, link, moved)
    if seen.acls is not None:
        ours = dict.fromkeys(topic.name for topic in state.topics.values() if topic.is_of(link))
        others = state.topic_ids.keys() - set(ours)
        own = USER_PREFIX + link.settings.get("sasl.username", "")
        theirs = [acl for acl in seen.acls if acl.principal != own]
        acls = acls_here(theirs, set(before.acls), ours, {name for name in others if not name.startswith("__")}, notes)
        acls = removals.with_spared(acls, before.acls)
        records += _changed_acls(state, set(before.acls), set(acls))
    if seen.quotas is not None:
        known = _quotas_here(link, seen.quotas, notes)
        for entity, values in quotas:
            if values.keys() - known.get(entity, {}).keys() and removals.spares_quotas(entity):
                known[entity] = values | known.get(entity, {})
        records += _changed_quotas(state, {each.entity: each.quotas for each in quotas}, known)
        quotas = tuple(EntityQuotas(entity, values) for entity, values in sorted(known.items(), key=str))
    now = SourceFollowed(name=link.name, acls=acls, client_quotas=quotas)
    if now != before:
        records.append(now)
    missing = sorted(set(seen.users) - {user for user, _ in state.scram_credentials})
    if missing:
        notes.append(
            "Passwords cannot be replicated: if this cluster requires authentication, run 'raylog users set' for "
            f"{_some(missing)}."
        )
    return Decided(tuple(records), (*seen.notes, *notes))


def acls_here(
    there: Iterable[Acl], brought: Collection[Acl], ours: Collection[str], others: Collection[str], notes: list[str]
) -> tuple[Acl, ...]:
    """Return the ACLs that a link should replicate to this cluster, given the source cluster's ACLs (``there``).

    Topic ACLs are narrowed so that they cover the link's topics (``ours``) but no other local topics (``others``). ACLs
    that were replicated earlier (``brought``) are kept as they are. A warning about skipped cluster ACLs is appended to
    ``notes``.
    """
    result: dict[Acl, None] = {}
    left_out: dict[str, None] = {}
    for acl in sorted(there):
        if acl in brought:
            result[acl] = None
        elif acl.resource == Resource.CLUSTER and acl.operation != Operation.IDEMPOTENT_WRITE:
            left_out[acl.principal] = None
        elif _is_possible(acl):
            result.update(dict.fromkeys(_for_topics(acl, ours, others) if acl.resource == Resource.TOPIC else (acl,)))
    if left_out:
        notes.append(f"Cluster ACLs are not replicated: grant them to {_some(list(left_out))} here with kafka-acls.sh.")
    return tuple(result)


def _for_topics(acl: Acl, ours: Collection[str], others: Collection[str]) -> tuple[Acl, ...]:
    if acl.pattern == Pattern.LITERAL and acl.name != EVERYTHING:
        return (acl,) if acl.name in ours else ()
    covered = [name for name in ours if acl.applies_to(Resource.TOPIC, name)]
    if not any(acl.applies_to(Resource.TOPIC, name) for name in others):
        return (acl,) if covered else ()
    return tuple(acl._replace(name=name, pattern=Pattern.LITERAL) for name in covered)


def _is_possible(acl: Acl) -> bool:
    try:
        acl.check()
    except InvalidError:
        return False
    return True


def _changed_acls(state: MetadataState, before: set[Acl], now: set[Acl]) -> list[Record]:
    created = tuple(acl for acl in sorted(now - before) if acl not in state.acls)
    deleted = tuple(acl for acl in sorted(before - now) if acl in state.acls)
    return [AclsChanged(created=created, deleted=deleted)] if created or deleted else []


def _quotas_here(
    link: Link, there: Mapping[Entity, Mapping[str, float]], notes: list[str]
) -> dict[Entity, dict[str, float]]:
    result: dict[Entity, dict[str, float]] = {}
    refused: dict[str, None] = {}
    left_out: set[str] = set()
    for entity, values in there.items():
        for key, value in values.items():
            if key in QUOTA_KEYS and key not in BYTE_RATES and not link.all_quotas:
                left_out.add(key)
                continue
            try:
                result[entity] = altered(checked_entity(entity), result.get(entity, {}), [(key, value)])
            except InvalidError as error:
                refused[str(error)] = None
    notes.extend(refused)
    if left_out:
        notes.append(
            f"Quotas of {_some(sorted(left_out))} are not replicated, because the source's values may be too low here: "
            f"set your own, or run 'raylog link alter {link.name} --all-quotas'."
        )
    return result


def _changed_quotas(
    state: MetadataState,
    before: Mapping[Entity, Mapping[str, float]],
    now: Mapping[Entity, Mapping[str, float]],
) -> list[Record]:
    records: list[Record] = []
    for entity in sorted(before.keys() | now.keys(), key=str):
        old, new = before.get(entity, {}), now.get(entity, {})
        known = state.client_quotas.get(entity)
        present = {} if known is None else dict(known.values)
        after = {**present, **{key: value for key, value in new.items() if old.get(key) != value}}
        for key in old.keys() - new.keys():
            after.pop(key, None)
        if after != present:
            records.append(ClientQuotasSet(entity=entity, quotas=after))
    return records


def _some(names: list[str]) -> str:
    return ", ".join(names[:5]) + (f" and {len(names) - 5} others" if len(names) > 5 else "")
