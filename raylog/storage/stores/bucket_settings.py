"""The settings of a bucket that decide what becomes of Raylog's objects: lifecycle rules, versioning, soft deletion and
locks."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

_ARCHIVES: Final = frozenset(("GLACIER", "DEEP_ARCHIVE"))
"""Storage classes whose objects must be restored before they can be read."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LifecycleRule:
    """An enabled lifecycle rule of the bucket that applies to some or all of Raylog's objects."""

    name: str = ""
    expires: bool = False
    """Whether the rule deletes live objects."""
    archives: bool = False
    """Whether the rule moves objects to a storage class that cannot be read directly."""
    ends_uploads: bool = False
    """Whether the rule aborts all of Raylog's incomplete multipart uploads."""
    ends_old_versions: bool = False
    """Whether the rule eventually deletes every noncurrent version of all of Raylog's objects."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BucketSettings:
    """A bucket's settings. A field is None if the setting could not be read."""

    rules: Sequence[LifecycleRule] | None = None
    keeps_versions: bool | None = None
    is_versioning_suspended: bool = False
    """Whether versioning was on earlier. The objects from that time still leave a version when they are deleted."""
    old_version_days: int | None = None
    """After how many days a rule deletes the noncurrent versions of all of Raylog's objects. None also if no rule says
    so."""
    soft_delete_days: float | None = None
    """How long the store keeps a deleted object, apart from versioning."""
    is_locked: bool | None = None
    """Whether new objects are locked against deletion by default."""
    keeps_uploads: bool = True
    """Whether incomplete multipart uploads remain until a lifecycle rule aborts them."""


def rules_for(rules: Sequence[Mapping[str, Any]], root: str) -> tuple[LifecycleRule, ...]:
    """Return the enabled S3 lifecycle rules that apply to any object under the key prefix ``root``. Rules that filter
    by tag are left out, because Raylog's objects have no tags."""
    return tuple(_rule(rule, root) for rule in rules if rule.get("Status") == "Enabled" and _applies(rule, root))


def old_version_days(rules: Sequence[Mapping[str, Any]], root: str) -> int | None:
    """Return after how many days S3's lifecycle rules delete all noncurrent object versions under the key prefix
    ``root``, or None if no rule does. Where rules overlap, the shortest time applies."""
    days = (_version_days(rule, root) for rule in rules if rule.get("Status") == "Enabled")
    return min((each for each in days if each is not None), default=None)


def _version_days(rule: Mapping[str, Any], root: str) -> int | None:
    expiration = rule.get("NoncurrentVersionExpiration", {})
    # Raylog writes a data key once, so a deleted object remains its key's newest noncurrent version.
    if expiration.get("NewerNoncurrentVersions") or not _applies_to_all(rule, root):
        return None
    days: int | None = expiration.get("NoncurrentDays")
    return days


def _filter(rule: Mapping[str, Any]) -> Mapping[str, Any]:
    chosen: Mapping[str, Any] = rule.get("Filter", {})
    return chosen.get("And") or chosen


def _prefix(rule: Mapping[str, Any]) -> str:
    return _filter(rule).get("Prefix") or rule.get("Prefix") or ""


def _applies(rule: Mapping[str, Any], root: str) -> bool:
    if "Tag" in _filter(rule) or _filter(rule).get("Tags"):
        return False
    return root.startswith(_prefix(rule)) or _prefix(rule).startswith(root)


def _applies_to_all(rule: Mapping[str, Any], root: str) -> bool:
    conditions = {name for name, value in _filter(rule).items() if value}
    return conditions <= {"Prefix"} and root.startswith(_prefix(rule))


def _rule(rule: Mapping[str, Any], root: str) -> LifecycleRule:
    expiration = rule.get("Expiration", {})
    classes = {move.get("StorageClass") for move in rule.get("Transitions", ())}
    return LifecycleRule(
        name=rule.get("ID", ""),
        expires="Days" in expiration or "Date" in expiration,
        archives=not classes.isdisjoint(_ARCHIVES),
        ends_uploads="AbortIncompleteMultipartUpload" in rule and _applies_to_all(rule, root),
        ends_old_versions=_version_days(rule, root) is not None,
    )
