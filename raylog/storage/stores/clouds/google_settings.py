"""Reads a Google Cloud Storage bucket's settings through the JSON API, which needs the permission
``storage.buckets.get``.

On Google Cloud Storage, incomplete uploads expire automatically and every storage class is immediately readable.
"""

from collections.abc import Mapping, Sequence, Set
from contextlib import suppress
from typing import Any, Final
from urllib.parse import quote

import aiohttp

from raylog.model.errors import RaylogError
from raylog.storage.stores.bucket_settings import BucketSettings, LifecycleRule
from raylog.storage.stores.clouds.google_bucket import GoogleBucket

_FIELDS: Final = "defaultEventBasedHold,lifecycle,retentionPolicy,softDeletePolicy,storageClass,versioning"
_TIME_S_MAX: Final = 10
_DAY_S: Final = 86_400
_OF_OLD_VERSIONS: Final = frozenset(("daysSinceNoncurrentTime", "noncurrentTimeBefore", "numNewerVersions"))
"""Conditions that no current object meets."""
_OF_OTHERS: Final = frozenset(("customTimeBefore", "daysSinceCustomTime", "matchesPattern", "matchesSuffix"))
"""Conditions that Raylog's objects do not meet, or that cannot be evaluated here."""
_DELAYS: Final = ("age", "daysSinceNoncurrentTime")
"""Conditions that every noncurrent version meets after at most that many days."""


async def read_settings(bucket: GoogleBucket) -> BucketSettings:
    """Fetch the bucket's settings. They are unknown if the request fails or is denied."""
    url = f"{bucket.address}/storage/v1/b/{quote(bucket.name, safe='')}"
    with suppress(RaylogError, aiohttp.ClientError, TimeoutError):
        token = (await bucket.login()())["token"]
        async with (
            aiohttp.ClientSession(trust_env=True, timeout=aiohttp.ClientTimeout(_TIME_S_MAX)) as session,
            session.get(url, params={"fields": _FIELDS}, headers={"Authorization": f"Bearer {token}"}) as response,
        ):
            if response.status == 200:
                return settings_of(await response.json(), bucket.root)
    return BucketSettings(keeps_uploads=False)


def settings_of(bucket: Mapping[str, Any], root: str) -> BucketSettings:
    """Extract the lifecycle, versioning, soft-delete and lock settings that apply to objects under the key prefix
    ``root``. ``bucket`` is the bucket's description from Google's JSON API."""
    rules: Sequence[Mapping[str, Any]] = bucket.get("lifecycle", {}).get("rule", ())
    classes = {bucket.get("storageClass", "STANDARD")}
    classes.update(rule["action"]["storageClass"] for rule in rules if _applies(rule, "SetStorageClass", root))
    deletions = [rule["condition"] for rule in rules if _applies(rule, "Delete", root)]
    own = [each for each in deletions if not classes.isdisjoint(each.get("matchesStorageClass", classes))]
    days = [max(each.get(name, 0) for name in _DELAYS) for each in own if _ends_old_versions(each, root, classes)]
    return BucketSettings(
        rules=tuple(_rule(condition, root, classes) for condition in own),
        keeps_versions=bucket.get("versioning", {}).get("enabled", False),
        old_version_days=min(days, default=None),
        soft_delete_days=int(bucket.get("softDeletePolicy", {}).get("retentionDurationSeconds", 0)) / _DAY_S or None,
        is_locked="retentionPolicy" in bucket or bucket.get("defaultEventBasedHold", False),
        keeps_uploads=False,
    )


def _applies(rule: Mapping[str, Any], action: str, root: str) -> bool:
    condition = rule.get("condition", {})
    prefixes = condition.get("matchesPrefix", [""])
    return (
        rule.get("action", {}).get("type") == action
        and _OF_OTHERS.isdisjoint(condition)
        and any(root.startswith(prefix) or prefix.startswith(root) for prefix in prefixes)
    )


def _ends_old_versions(condition: Mapping[str, Any], root: str, classes: Set[str]) -> bool:
    """Return whether every deleted object eventually meets the condition, in any of these storage classes.

    Any other restriction leaves some objects for ever, such as a fixed date or a size. So does ``numNewerVersions``,
    because Raylog writes a data key once.
    """
    restrictions = {name for name, value in condition.items() if value}
    return (
        restrictions <= {*_DELAYS, "matchesPrefix", "matchesStorageClass"}
        and root.startswith(tuple(condition.get("matchesPrefix", [""])))
        and classes <= set(condition.get("matchesStorageClass", classes))
    )


def _rule(condition: Mapping[str, Any], root: str, classes: Set[str]) -> LifecycleRule:
    """Convert the condition of a rule that deletes objects. Unlike an S3 rule, it has no name."""
    return LifecycleRule(
        expires=condition.get("isLive") is not False and _OF_OLD_VERSIONS.isdisjoint(condition),
        ends_old_versions=_ends_old_versions(condition, root, classes),
    )
