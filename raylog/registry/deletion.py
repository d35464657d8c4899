"""Decides which records delete a version, a subject or a context.

A soft deletion hides a version but keeps its id readable. Only a soft-deleted version can be deleted permanently.
"""

from dataclasses import replace

from raylog.registry import records
from raylog.registry.errors import Code, RegistryError
from raylog.registry.records import CONFIG, CONTEXT, MODE, Pair, Version
from raylog.registry.schema import LATEST
from raylog.registry.settings import require_writable
from raylog.registry.state import RegistryState
from raylog.registry.subjects import qualified

_AGAIN = "was soft deleted. Set permanent=true to delete it permanently."
_SOFT_FIRST = "must be soft deleted first: repeat the request without permanent=true."


def delete_version(state: RegistryState, subject: str, number: int, *, is_permanent: bool) -> tuple[list[Pair], int]:
    """Plan the deletion of one version of a subject. Return the records to append to ``_schemas``, and the version's
    number. Raises RegistryError if the version cannot be deleted.

    Permanently deleting the subject's last version also deletes the subject's settings.
    """
    version = state.version(subject, number, with_deleted=is_permanent or number != LATEST)
    if version.is_deleted and not is_permanent:
        raise RegistryError(Code.VERSION_SOFT_DELETED, f"Subject '{subject}' version {version.number} {_AGAIN}")
    _require_deletable(state, [version], is_permanent=is_permanent)
    if not is_permanent:
        return [records.of_version(replace(version, is_deleted=True))], version.number
    if not version.is_deleted:
        raise RegistryError(
            Code.VERSION_NOT_SOFT_DELETED, f"Subject '{subject}' version {version.number} {_SOFT_FIRST}"
        )
    settings = _delete_settings(state, subject) if len(state.subjects[subject]) == 1 else []
    return records.tombstones(version.keys) + settings, version.number


def delete_subject(state: RegistryState, subject: str, *, is_permanent: bool) -> tuple[list[Pair], list[int]]:
    """Plan a subject's deletion. Return the records to append to ``_schemas``, and the version numbers that they
    delete. Raises RegistryError if the subject cannot be deleted.

    A permanent deletion also deletes the subject's settings.
    """
    every, live = state.existing_versions(subject, with_deleted=True), state.versions(subject)
    if not live and not is_permanent:
        raise RegistryError(Code.SUBJECT_SOFT_DELETED, f"Subject '{subject}' {_AGAIN}")
    versions = every if is_permanent else live
    _require_deletable(state, versions, is_permanent=is_permanent)
    numbers = [version.number for version in versions]
    if not is_permanent:
        # The record must also cover versions that were deleted earlier, as log compaction keeps only the newest one.
        return [records.of_deleted_subject(subject, every[-1].number)], numbers
    if live:
        raise RegistryError(Code.SUBJECT_NOT_SOFT_DELETED, f"Subject '{subject}' {_SOFT_FIRST}")
    keys = [key for version in versions for key in version.keys]
    return records.tombstones(keys) + _delete_settings(state, subject), numbers


def delete_context(state: RegistryState, context: str) -> list[Pair]:
    if any(state.in_scope(qualified("", context))):
        raise RegistryError(Code.CONTEXT_NOT_EMPTY, f"Context '{context}' has subjects: delete them permanently first.")
    return records.tombstones(state.setting(CONTEXT, context).keys)


def _require_deletable(state: RegistryState, versions: list[Version], *, is_permanent: bool) -> None:
    """Raise RegistryError if the versions' subject is read-only, or if another schema references one of them.

    A reference from a soft-deleted schema does not prevent a soft deletion. It does prevent a permanent one, because
    consumers can still fetch that schema by id.
    """
    subject = versions[0].subject
    require_writable(state, subject)
    for referrer in state.referrers(versions):
        if referrer not in versions and (is_permanent or not referrer.is_deleted):
            raise RegistryError(
                Code.REFERENCED, f"Schema {referrer.id} has a reference to subject '{subject}': delete that one first."
            )


def _delete_settings(state: RegistryState, subject: str) -> list[Pair]:
    return records.tombstones((*state.setting(CONFIG, subject).keys, *state.setting(MODE, subject).keys))
