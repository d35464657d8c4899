"""The API of the branches page: each branch's age and storage cost, and whether it appears to be forgotten."""

import asyncio
from dataclasses import asdict, replace
from typing import Any, Final

from raylog.client.controller import branches_of
from raylog.client.facts.bucket import gather_branch_costs
from raylog.console.registry import ApiRequest, Page, handles
from raylog.doctor.checks.branches import is_forgotten
from raylog.doctor.facts import Branch
from raylog.doctor.findings import command

PAGE = Page(name="branches", title="Branches", order=90)

_CACHE_TTL_S: Final = 300.0
"""How long branch costs are cached. Computing them lists the whole bucket, which takes time and money."""


@handles("GET", "/branches")
def branches(request: ApiRequest) -> Any:
    """Return the cluster's branches. With the ``costs`` query parameter, also list the bucket to compute their storage
    costs.

    The branches are always requested from the cluster first, so that the user is authorised before the bucket is read.
    """
    parent, found = branches_of(request.cluster)
    if found and request.bucket is not None and request.query.get("costs"):
        store = request.bucket.store
        key = " ".join(("branches", *(one.url for one in found)))
        priced = request.cache.get(
            key, _CACHE_TTL_S, lambda _: {one.url: one for one in asyncio.run(gather_branch_costs(store))}
        )
        found = [replace(priced.get(one.url, one), age_s=one.age_s) for one in found]
    return {"parent": parent, "store": request.bucket and request.bucket.store, "branches": list(map(_row, found))}


def _row(branch: Branch) -> dict[str, Any]:
    commands = {what: command(f"raylog branch {what}", branch.url) for what in ("delete", "detach")}
    return {**asdict(branch), "is_forgotten": is_forgotten(branch), "commands": commands}
