"""Checks that a standby cluster (``raylog serve --follow``) is up to date and ready for failover."""

from collections.abc import Iterator
from typing import Final

from raylog.doctor.facts import ClusterFacts
from raylog.doctor.findings import Finding, age, checks
from raylog.model.standby import PRIMARY_LINK

_STALE_S: Final = 120.0
"""The age at which a standby's replicated group offsets count as stale. It allows for the default 5 s interval,
attempts that take 30 s, and brief interruptions by partition moves."""


@checks(ClusterFacts)
def followers_without_their_source(cluster: ClusterFacts) -> Iterator[Finding]:
    for link in cluster.links:
        if link["name"] == PRIMARY_LINK and link["fault"]:
            seen_s = link.get("source_seen_s_ago")
            yield Finding(
                what=f"This standby cannot replicate from its primary {link['source']}.",
                evidence=link["fault"] + ("" if seen_s is None else f" The primary was last seen {age(seen_s)} ago."),
                advice="If the primary is lost, fail over with the data replicated so far: 'raylog standby promote "
                "STORE --force'.",
                command=cluster.command("standby status"),
            )


@checks(ClusterFacts)
def followers_with_stale_offsets(cluster: ClusterFacts) -> Iterator[Finding]:
    for link in cluster.links:
        age_s, fault = link.get("offsets_age_s"), link.get("replication_fault")
        if fault and not link["fault"] and (age_s is None or age_s > _STALE_S):
            known = "None are replicated yet." if age_s is None else f"The replicated offsets are {age(age_s)} old."
            yield Finding(
                what=f"This standby cannot replicate the group offsets of {link['source']}.",
                evidence=f"{fault} {known}",
                command=cluster.command("standby status"),
            )
