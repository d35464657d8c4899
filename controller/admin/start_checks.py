"""Refuses a start whose security settings are unsafe for the bucket. The checks precede the takeover of the metadata
log, so a refused start does not disturb a running cluster."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from raylog.controller.admin.remembered import protection_error
from raylog.controller.context import Context
from raylog.controller.metadata.records import (
    AclsChanged,
    DeploymentStarted,
    Record,
    RetentionDefaultsSet,
    ScramCredentialSet,
)
from raylog.controller.metadata.state import MetadataState
from raylog.model.errors import RaylogError, RefusedDeploymentError
from raylog.model.security import unverified_claims

_PRIMARY_S_MAX: Final = 5.0


def check_security(context: Context, deployment_id: str, records: Sequence[Record]) -> None:
    """Raise RefusedDeploymentError if a new deployment would accept other applications' tokens, or would drop a
    protection of the cluster whose metadata log has ``records``."""
    state = MetadataState()
    for record in records:
        if isinstance(record, DeploymentStarted | RetentionDefaultsSet | ScramCredentialSet | AclsChanged):
            state.apply(record)
    if complaints := unverified_claims(context.rules.broker_configs):
        raise RefusedDeploymentError(complaints[0])
    is_new = deployment_id not in state.deployments
    if is_new and (error := protection_error(state, context.rules.protections, "The cluster in this bucket")):
        raise RefusedDeploymentError(error)


async def primary_protection_error(context: Context, url: str) -> str | None:
    """Return an error message if a standby cluster would drop a protection of the primary whose bucket is at ``url``.

    A standby must start without its primary, so this gives up if the bucket is unavailable. The standby then checks
    again before it replicates anything.
    """
    assert context.ports.open_primary is not None
    bucket = context.ports.open_primary(url, "")
    try:
        with suppress(RaylogError, TimeoutError):
            async with asyncio.timeout(_PRIMARY_S_MAX):
                _, primary = await bucket.metadata()
            return protection_error(primary, context.rules.protections, f"The primary cluster in {url}")
        return None
    finally:
        await bucket.close()
