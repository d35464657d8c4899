"""Decides how far the removal of an ACL or a quota in a link's source cluster applies to this cluster.

The source is in charge of linked topics, so a revocation there must take effect here. But operators also clear out the
entries of applications that have migrated, which must keep working. Allow and deny rules are treated alike:

- A topic ACL stays for promoted topics. If its pattern also covers linked ones, it becomes one literal ACL for each
  promoted topic.
- Other ACLs and quotas name no topic. They stay if their user has *migrated*: it may read or write promoted topics, and
  no linked one. A group ACL also stays for the groups that have moved here.
- Everything stays once all topics are promoted.

A spared entry still counts as replicated, so it is decided again at each poll, and a failback removes it.
"""

from collections.abc import Collection, Iterable, Iterator
from functools import cached_property
from typing import Final

from raylog.controller.metadata.state import MetadataState
from raylog.model.acls import EVERYTHING, USER_PREFIX, Acl, Operation, Pattern, Permission, Resource
from raylog.model.client_quotas import Entity
from raylog.model.links import Link

_EVERYBODY: Final = USER_PREFIX + EVERYTHING
_USES: Final = frozenset({Operation.READ, Operation.WRITE, Operation.ALL})


class Removals:
    """The decisions of one poll."""

    def __init__(self, state: MetadataState, link: Link, moved: Collection[str] | None) -> None:
        """``moved`` names the groups that have migrated to this cluster, and is None while they are unknown."""
        self._state = state
        self._moved = None if moved is None else frozenset(moved)
        self._linked = frozenset(topic.name for topic in state.linked_by(link.name))
        self._promoted = frozenset(state.topics[topic_id].name for topic_id in link.promoted)
        self._remaining: Collection[Acl] = state.acls
        """This cluster's ACLs, with the poll's changes to topic ACLs."""

    def with_spared(self, wanted: Collection[Acl], before: Collection[Acl]) -> tuple[Acl, ...]:
        """Return the ACLs that the source still has (``wanted``), and what stays of those replicated ``before``.

        Call this before ``spares_quotas``.
        """
        result = dict.fromkeys(wanted)
        removed = [acl for acl in before if acl not in result and acl in self._state.acls]
        if not self._promoted or not removed:
            return tuple(sorted(result))
        if not self._linked:
            return tuple(sorted((*result, *removed)))
        of_topics = [acl for acl in removed if acl.resource == Resource.TOPIC]
        for acl in of_topics:
            stays_whole = any(_covered(acl, self._promoted)) and not any(_covered(acl, self._linked))
            result |= dict.fromkeys((acl,) if stays_whole else _literals(acl, self._promoted))
        earlier = set(before)
        self._remaining = (self._state.acls.keys() - (earlier - result.keys())) | (result.keys() - earlier)
        for acl in removed:
            if acl.resource != Resource.TOPIC:
                result |= dict.fromkeys(self._spared(acl))
        return tuple(sorted(result))

    def spares_quotas(self, entity: Entity) -> bool:
        if not (self._promoted and self._linked):
            return bool(self._promoted)
        user = dict(entity).get("user")
        return user is not None and self._has_migrated(USER_PREFIX + user)

    def _spared(self, acl: Acl) -> Iterable[Acl]:
        if self._has_migrated(acl.principal):
            return (acl,)
        if acl.resource != Resource.GROUP:
            return ()
        return (acl,) if self._moved is None else _literals(acl, self._moved)

    def _has_migrated(self, principal: str) -> bool:
        of_promoted, of_linked = self._users
        names = {principal, _EVERYBODY}
        if principal == _EVERYBODY:
            return bool(of_promoted) and not of_linked
        return not of_promoted.isdisjoint(names) and of_linked.isdisjoint(names)

    @cached_property
    def _users(self) -> tuple[set[str], set[str]]:
        """The principals that may read or write any promoted topic, and any linked one."""
        grants = [
            acl
            for acl in self._remaining
            if acl.resource == Resource.TOPIC and acl.permission == Permission.ALLOW and acl.operation in _USES
        ]
        return (
            {acl.principal for acl in grants if any(_covered(acl, self._promoted))},
            {acl.principal for acl in grants if any(_covered(acl, self._linked))},
        )


def _literals(acl: Acl, names: frozenset[str]) -> list[Acl]:
    return [acl._replace(name=name, pattern=Pattern.LITERAL) for name in _covered(acl, names)]


def _covered(acl: Acl, names: frozenset[str]) -> Iterator[str]:
    """Yield the names of the resources, of the ACL's own type, that it applies to."""
    is_single = acl.pattern == Pattern.LITERAL and acl.name != EVERYTHING
    return (name for name in (names & {acl.name} if is_single else names) if acl.applies_to(acl.resource, name))
