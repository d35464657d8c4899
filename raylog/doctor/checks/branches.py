"""Checks for branches that have lost their parent or appear to be forgotten.

The parent's bucket records each branch's age and pinned objects, but not whether the branch is in use.
"""

from collections.abc import Iterator
from typing import Final

from raylog.doctor.facts import Branch, BucketFacts, ClusterFacts
from raylog.doctor.findings import Finding, Severity, age, checks, command, percent, quoted, size

_OLD_S: Final = 14 * 86_400
"""The age at which a branch is reported as possibly forgotten. Experiments are usually over by then. With Kafka's
default retention of a week, the parent also keeps the shared records only for the branch's sake."""
_SHARE: Final = 0.25
"""The fraction of the bucket that a branch may pin before it is reported. A branch pins only objects that its parent
would have deleted since, which is little in the first days."""
_BYTES: Final = 1 << 30
"""A branch that pins fewer bytes than this is never reported for its size, because it costs only cents a month."""


def is_forgotten(branch: Branch) -> bool:
    return branch.age_s > _OLD_S or (branch.kept_share > _SHARE and (branch.kept_bytes or 0) > _BYTES)


def described(branch: Branch) -> str:
    """Describe a branch's age and cost, to complete the sentence "The branch ..."."""
    if branch.kept_bytes is None:
        return f"is {age(branch.age_s)} old. 'raylog branch list STORE' shows how much storage it retains"
    return (
        f"is {age(branch.age_s)} old, and keeps {size(branch.kept_bytes)} from being deleted: "
        f"{percent(branch.kept_share)} of the bucket, ${branch.dollars:,.2f} a month"
    )


@checks(BucketFacts)
@checks(ClusterFacts)
def forgotten_branches(facts: BucketFacts | ClusterFacts) -> Iterator[Finding]:
    for branch in filter(is_forgotten, facts.branches):
        yield Finding(
            severity=Severity.WARNING,
            what=f"The branch {quoted(branch.url)} may be forgotten, and you pay for the storage that it retains.",
            evidence=f"It {described(branch)}.",
            advice="If the branch is still needed, detach it. Otherwise stop its cluster and delete it (add --of "
            "STORE if its bucket is gone):",
            command=command("raylog branch delete", branch.url),
            about=("branches", branch.url),
        )


@checks(BucketFacts)
@checks(ClusterFacts)
def lost_parent(facts: BucketFacts | ClusterFacts) -> Iterator[Finding]:
    if facts.parent_fault:
        yield Finding(
            what="This branch has lost its parent, and cannot read the records that it inherited.",
            evidence=facts.parent_fault,
            advice="Act soon: a parent that has released a branch deletes the objects that only the branch needs.",
        )
