"""The garbage collector's rules for which objects may be deleted. It does no I/O. docs/internals/deletion.md has the
reasons.

In doubt, an object is kept. These objects may be deleted once they are older than the grace period:

- a slot that no partition's index refers to, if its log has a later checkpoint that is also older than the grace
  period. If the log has no partitions left, the slot at that checkpoint may be deleted too;
- a checkpoint, if its log has such a later checkpoint;
- a segment that no partition's index refers to, unless a leader has announced it as compaction output since its newest
  checkpoint;
- an upload that no partition's index refers to. The collector also keeps those for a leader that is down;
- a handover that no log refers to;
- the objects that a self-test has left.

An object must have been written before the caller read the logs for references.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from raylog.storage.key_set import KeySet
from raylog.storage.keys import ObjectKind, object_name
from raylog.storage.stores.object_store import ObjectMeta


@dataclass(frozen=True, slots=True, kw_only=True)
class LogMark:
    """The objects that one fenced log still needs, which the garbage collector must keep. The collector determines them
    after it has fixed the candidates for deletion."""

    checkpoint_slot: int
    """The slot of the checkpoint from which the log was replayed. It is 0 without a checkpoint, and then no slot may be
    deleted."""
    references: KeySet = field(default_factory=lambda: KeySet({}))
    """All objects that the log's live index rows point into, including other logs' slots, the segments with its index
    pages, and the handovers that it refers to."""
    announced: frozenset[str] = frozenset()
    """The keys of the segments that the leader has declared as the output of its compaction jobs. They must be kept,
    because the leader may start using them at any time."""
    is_vacant: bool = False
    """Whether it is a leader's log that holds no partition of an existing topic. It may never get another slot."""


class Reason(StrEnum):
    """The reason why an object may be deleted."""

    UNREFERENCED_SLOT = "unreferenced slot"
    OLD_CHECKPOINT = "old checkpoint"
    UNREFERENCED_SEGMENT = "unreferenced segment"
    UNREFERENCED_UPLOAD = "unreferenced upload"
    UNNAMED_HANDOVER = "unnamed handover"
    SELF_TEST = "left by a self-test"


@dataclass(frozen=True, slots=True, kw_only=True)
class Doomed:
    """An object to delete."""

    key: str
    size_bytes: int
    reason: Reason


def plan_sweep(
    listing: Collection[ObjectMeta], marks: Mapping[str, LogMark], *, now_ms: int, grace_ms: int
) -> list[Doomed]:
    """Return the listed objects that may be deleted. ``now_ms`` is the store's time before the listing.

    ``marks`` maps each log's prefix to the objects that the log needs, and must include every log that may refer to a
    listed object. If a log is missing from ``marks``, its slots, checkpoints and handovers are kept.
    """
    aged_before_ms = now_ms - grace_ms
    rules = SweepRules(marks, covered_slots(listing, aged_before_ms=aged_before_ms))
    return [
        Doomed(key=found.key, size_bytes=found.size, reason=reason)
        for found in listing
        if found.modified_ms <= aged_before_ms and (reason := rules.reason_to_delete(found.key))
    ]


class SweepRules:
    """Decides, one object at a time, which of the objects older than the grace period may be deleted."""

    def __init__(self, marks: Mapping[str, LogMark], floors: Mapping[str, int]) -> None:
        """``marks`` is as for ``plan_sweep``, and ``floors`` is the result of ``covered_slots``."""
        self._references = KeySet.union(
            keys for mark in marks.values() for keys in (mark.references, KeySet.of(mark.announced))
        )
        self._floors = {log: min(floors.get(log, 0), mark.checkpoint_slot) for log, mark in marks.items()}
        self._vacant = {log for log, mark in marks.items() if mark.is_vacant}

    def reason_to_delete(self, key: str) -> Reason | None:
        """Return why an object may be deleted, or None if it must be kept. The caller must have checked its age."""
        if key in self._references:
            return None
        name = object_name(key)
        floor = self._floors.get(name.log, 0)
        match name.kind:
            case ObjectKind.SLOT if name.number < floor or (name.log in self._vacant and name.number == floor):
                return Reason.UNREFERENCED_SLOT
            case ObjectKind.CHECKPOINT if name.number < floor:
                return Reason.OLD_CHECKPOINT
            case ObjectKind.SEGMENT:
                return Reason.UNREFERENCED_SEGMENT
            case ObjectKind.UPLOAD:
                return Reason.UNREFERENCED_UPLOAD
            case ObjectKind.HANDOVER if name.log in self._floors:
                return Reason.UNNAMED_HANDOVER
            case ObjectKind.SELF_TEST:
                return Reason.SELF_TEST
            case _:
                return None


def covered_slots(listing: Iterable[ObjectMeta], *, aged_before_ms: int) -> dict[str, int]:
    """Map each fenced log's prefix to the slot number of its newest checkpoint in ``listing``. Checkpoints written
    after ``aged_before_ms`` are ignored."""
    newest: dict[str, int] = {}
    for found in listing:
        name = object_name(found.key)
        if name.kind is ObjectKind.CHECKPOINT and found.modified_ms <= aged_before_ms:
            newest[name.log] = max(name.number, newest.get(name.log, 0))
    return newest
