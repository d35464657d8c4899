"""Finds the ACLs that the filters of a DeleteAcls request match, in a bounded number of short steps."""

from collections.abc import Iterable, Sequence
from typing import Final

from raylog.model.acls import Acl, AclFilter, Pattern
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import Clock, yielding

_COMPARISONS_PER_MATCH: Final = 50
"""A comparison is about this much cheaper than a match, which is logged and listed in the response."""


async def find_matches(
    acls: Iterable[Acl], filters: Sequence[AclFilter], matches_max: int, clock: Clock
) -> list[tuple[Acl, ...]]:
    """Return each filter's matches among the ACLs that exist at the call. As in Kafka, an ACL is listed for every
    filter that matches it.

    Raises InvalidError if the filters need too many comparisons, or have more than ``matches_max`` matches. A single
    filter may always match all ACLs.
    """
    index = _Index(list(acls))
    matches_left = max(matches_max, len(index.acls))
    candidates = [index.candidates(each) for each in filters]
    too_many = InvalidError(
        f"The filters cover too many ACLs (limit controller.acl_matches_max: {matches_max}): send fewer per request."
    )
    if sum(map(len, candidates)) > matches_left * _COMPARISONS_PER_MATCH:
        raise too_many
    found = []
    async for each, own in yielding(zip(filters, candidates, strict=True), clock):
        found.append(tuple(filter(each.fits, own)))
        matches_left -= len(found[-1])
        if matches_left < 0:
            raise too_many
    return found


class _Index:
    def __init__(self, acls: list[Acl]) -> None:
        self.acls = acls
        self._lists: dict[tuple[str | None, str | None], list[Acl]] = {(None, None): acls}
        """The ACLs by resource name and principal, in which None stands for any."""
        for acl in acls:
            for key in ((acl.name, acl.principal), (acl.name, None), (None, acl.principal)):
                self._lists.setdefault(key, []).append(acl)

    def candidates(self, wanted: AclFilter) -> Sequence[Acl]:
        """Return a list that includes all of a filter's matches."""
        name = None if wanted.pattern == Pattern.MATCH else wanted.name
        return self._lists.get((name, wanted.principal), ())
