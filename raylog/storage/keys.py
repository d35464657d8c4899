"""Every key in the bucket, with its writer, its encoding, and whether it changes.

``metadata/log/{slot:020d}``
    A slot (``slot_format``) whose meta is JSON records (``controller.metadata.records``). The controller creates it
    with a conditional PUT. Immutable.
``metadata/checkpoint/{slot:020d}``
    A checkpoint with the cluster's metadata as JSON records. The controller writes it, and may rewrite it with
    equivalent content.
``leaders/{leader:06d}/log/{slot:020d}``
    A slot whose body is record batches and whose meta is their index (``data_object``). The leader process creates it
    with a conditional PUT. Immutable.
``leaders/{leader:06d}/checkpoint/{slot:020d}``
    A checkpoint (``raylog.leader_log.checkpoint_format``). The leader writes it, and may rewrite it with equivalent
    content.
``segments/{number:020d}``
    A segment (``segment``). A compaction job creates it for a leader with a conditional PUT. Immutable. If the number
    begins with 00, it is an index segment (``index_page``), which a leader creates in the same way.
``uploads/{number:020d}``
    An upload (``upload``), which holds batches that have no offsets yet. A gateway creates it with a conditional PUT.
    Immutable.
``leaders/{leader:06d}/handover/{number:020d}``
    A handover (``handover``) with a random number, which holds the state of released partitions. The releasing leader
    writes it, and may rewrite it with the same bytes.
``branches/begun/{number:020d}``
    A ``CreationHold``, written and deleted by the creator of a branch. Like all marker objects (``markers``), it is
    created with a conditional PUT.
``branches/needed/{number:020d}``
    A ``Pin``, written by the creator of a branch or by a restore.
``branches/history/{seconds:020d}``
    A ``HistoryWindow``, written by the operator.
``branches/deleted/{number:020d}``
    A ``TopicDeletionNotice``, written by the controller and deleted by the garbage collector after the grace period.
``doomed/{number:020d}``
    A ``DeletionIntent``, written and deleted by the garbage collector. On a full disk it is empty.
``parent/{1:020d}``
    A ``ParentLink``, written into a branch by its creator and deleted when the branch is detached.
``parent/{2:020d}``, ``parent/{3:020d}``
    A ``PromotionOrder``, written into a standby by the operator: promote after catching up (2), or immediately (3).
``parent/{4:020d}``
    ``InheritedSlots``, written into a branch when a detach starts. Immutable.
``follower/state/{number:020d}``, ``follower/ended/{number:020d}``, ``follower/report/{1:020d}``
    The state of a standby cluster (``standby_objects``). Its controller writes the replicated state, deletes the
    previous version, and writes the promotion report. Its leaders record the transactions that they end. Promotion
    deletes everything except the report.
``moment/asked``, ``moment/kept/{leader:020d}``
    A snapshot request and each leader's JSON response (``common_moment``). Only the request's modification time
    matters. Both are short-lived and may be overwritten.
``identity/own``, ``identity/copy``
    JSON (``identity``). The first leader creates the immutable ``own`` with a conditional PUT. Each ``raylog store
    copy`` rewrites ``copy`` in its target. Neither is copied into a branch or a backup.
``erasure/status``, ``erasure/order``, ``erasure/ledger``
    JSON (``erasure_objects``), which the garbage collector overwrites after each survey of deleted records. They are
    not copied into a branch or a backup.
``takeover/marker``
    JSON (``takeover_marker``), which an active standby controller overwrites every second, and deletes when it hands
    back. It is not copied into a branch or a backup.
``takeover/beacons/{hash}``
    An empty object (``beacons``), which a node's first gateway overwrites while the controller does not respond, and
    then deletes. Only its modification time matters. It is not copied into a branch or a backup.
``tables/…``
    Topics as Iceberg tables (``raylog.tables``), unless their catalog stores them elsewhere. No other component touches
    them.
``self-test/…``
    Randomly named objects that the startup test writes and deletes (``store_selftest``).
``self-test/clock``
    An empty object that the garbage collector writes and immediately deletes, to read the store's clock from its
    modification time.
``self-test/{random}/clock``
    The same for gateways, leaders and ``raylog doctor``, many of which may read the clock concurrently.

Only the garbage collector (``raylog.deletion``) deletes slots, checkpoints, segments, uploads and handovers. Objects
whose keys are not listed here are never deleted. Numbers have a fixed width, so that a listing is in their order.
"""

import re
from dataclasses import dataclass
from enum import StrEnum
from hashlib import blake2b

from raylog.model.errors import CorruptError
from raylog.model.ids import LeaderId

METADATA_PREFIX = "metadata/"
LEADERS_PREFIX = "leaders/"
SEGMENTS_PREFIX = "segments/"
UPLOADS_PREFIX = "uploads/"
BRANCHES_PREFIX = "branches/"
BEGUN_BRANCHES_PREFIX = f"{BRANCHES_PREFIX}begun/"
NEEDED_BY_BRANCHES_PREFIX = f"{BRANCHES_PREFIX}needed/"
HISTORY_PREFIX = f"{BRANCHES_PREFIX}history/"
DELETIONS_PREFIX = f"{BRANCHES_PREFIX}deleted/"
DOOMED_PREFIX = "doomed/"
PARENT_PREFIX = "parent/"
PARENT_KEY = "parent/00000000000000000001"
PROMOTION_KEY = "parent/00000000000000000002"
FORCED_PROMOTION_KEY = "parent/00000000000000000003"
INHERITED_SLOTS_KEY = "parent/00000000000000000004"
REPLICATED_STATE_PREFIX = "follower/state/"
ENDED_TRANSACTIONS_PREFIX = "follower/ended/"
PROMOTION_REPORT_KEY = "follower/report/00000000000000000001"
MOMENT_PREFIX = "moment/"
MOMENT_ASKED_KEY = f"{MOMENT_PREFIX}asked"
IDENTITY_KEY = "identity/own"
COPY_RECORD_KEY = "identity/copy"
ERASURE_STATUS_KEY = "erasure/status"
ERASURE_ORDER_KEY = "erasure/order"
ERASURE_LEDGER_KEY = "erasure/ledger"
TAKEOVER_KEY = "takeover/marker"
BEACONS_PREFIX = "takeover/beacons/"
TABLES_PREFIX = "tables/"
SELF_TEST_PREFIX = "self-test/"
CLOCK_PROBE_KEY = f"{SELF_TEST_PREFIX}clock"

_LOG = "log/"
_CHECKPOINT = "checkpoint/"
_HANDOVER = "handover/"
_NUMBER_DIGITS = 20
_BRANCH_OBJECT = re.compile(r"(branches/(begun|needed|history|deleted)|doomed|parent)/([0-9]{20})", re.ASCII)
_STANDBY_OBJECT = re.compile(r"follower/(state|ended|report)/([0-9]{20})", re.ASCII)
_SHARED_OBJECT = re.compile(r"(segments|uploads)/([0-9]{20})", re.ASCII)
_LOG_OBJECT = re.compile(r"(metadata/|leaders/([0-9]{6,})/)(log|checkpoint|handover)/([0-9]{20})", re.ASCII)


class ObjectKind(StrEnum):
    SLOT = "slot"
    CHECKPOINT = "checkpoint"
    SEGMENT = "segment"
    UPLOAD = "upload"
    HANDOVER = "handover"
    BRANCH = "branch"
    STANDBY = "follower"
    MOMENT = "moment"
    IDENTITY = "identity"
    ERASURE = "erasure"
    TAKEOVER = "takeover"
    SELF_TEST = "self-test"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectName:
    """A parsed object key."""

    kind: ObjectKind
    log: str = ""
    """The prefix of the fenced log that a slot, a checkpoint or a handover belongs to."""
    leader_id: LeaderId | None = None
    """The leader that owns the log, or None for the metadata log."""
    number: int = 0
    """The number of the slot, checkpoint, segment, upload, handover or branch."""


_KINDS = {"log": ObjectKind.SLOT, "checkpoint": ObjectKind.CHECKPOINT, "handover": ObjectKind.HANDOVER}
_FIXED_KEYS = {
    **dict.fromkeys((IDENTITY_KEY, COPY_RECORD_KEY), ObjectKind.IDENTITY),
    **dict.fromkeys((ERASURE_STATUS_KEY, ERASURE_ORDER_KEY, ERASURE_LEDGER_KEY), ObjectKind.ERASURE),
    TAKEOVER_KEY: ObjectKind.TAKEOVER,
}


def numbered(folder: str, number: int) -> str:
    """Return the key of a numbered object. ``folder`` ends with a slash."""
    return f"{folder}{number:0{_NUMBER_DIGITS}d}"


def begun_branch_key(number: int) -> str:
    return numbered(BEGUN_BRANCHES_PREFIX, number)


def needed_by_branch_key(number: int) -> str:
    return numbered(NEEDED_BY_BRANCHES_PREFIX, number)


def leader_prefix(leader_id: LeaderId) -> str:
    """Return the prefix of a leader's fenced log, under which it keeps its slots and checkpoints."""
    return f"{LEADERS_PREFIX}{leader_id:06d}/"


def log_prefix(prefix: str) -> str:
    """Return the key prefix of the slots of the log under ``prefix``."""
    return f"{prefix}{_LOG}"


def slot_key(prefix: str, slot: int) -> str:
    return f"{prefix}{_LOG}{slot:0{_NUMBER_DIGITS}d}"


def checkpoint_prefix(prefix: str) -> str:
    """Return the key prefix of the checkpoints of the log under ``prefix``."""
    return f"{prefix}{_CHECKPOINT}"


def checkpoint_key(prefix: str, slot: int) -> str:
    return f"{prefix}{_CHECKPOINT}{slot:0{_NUMBER_DIGITS}d}"


def segment_key(number: int) -> str:
    return f"{SEGMENTS_PREFIX}{number:0{_NUMBER_DIGITS}d}"


def own_clock_probe_key(number: int) -> str:
    """Return the key of a temporary object whose modification time tells a process the store's current time. ``number``
    has 64 random bits, so that concurrent processes use different keys."""
    return f"{SELF_TEST_PREFIX}{number:016x}-clock"


def beacon_key(node: str) -> str:
    """Return the key of a node's beacon. It has a hash of the node's name, which may contain any character."""
    return f"{BEACONS_PREFIX}{blake2b(node.encode(), digest_size=8).hexdigest()}"


def upload_key(number: int) -> str:
    return f"{UPLOADS_PREFIX}{number:0{_NUMBER_DIGITS}d}"


def handover_prefix(prefix: str) -> str:
    """Return the key prefix of the handovers of the leader whose log is under ``prefix``."""
    return f"{prefix}{_HANDOVER}"


def handover_key(leader_id: LeaderId, number: int) -> str:
    """Return the key of a handover that this leader has written."""
    return f"{handover_prefix(leader_prefix(leader_id))}{number:0{_NUMBER_DIGITS}d}"


def number_of(key: str) -> int:
    """Return the 20-digit number at the end of an object's key. Raises CorruptError if there is none."""
    digits = key.rpartition("/")[2]
    if len(digits) != _NUMBER_DIGITS or not digits.isascii() or not digits.isdigit():
        raise CorruptError(f"'{key}' is in a log's folder, but its name is not a slot number.")
    return int(digits)


def is_shared(key: str) -> bool:
    """Return whether a branch can inherit this kind of object: a leader's slot or handover, a segment or an upload."""
    name = object_name(key)
    is_of_leader = name.leader_id is not None and name.kind is not ObjectKind.CHECKPOINT
    return (is_of_leader or name.kind in (ObjectKind.SEGMENT, ObjectKind.UPLOAD)) and name.number < 1 << 64


def object_name(key: str) -> ObjectName:
    """Parse a key. The kind is UNKNOWN if Raylog does not write such objects."""
    if key.startswith(SELF_TEST_PREFIX):
        return ObjectName(kind=ObjectKind.SELF_TEST)
    if key in _FIXED_KEYS:
        return ObjectName(kind=_FIXED_KEYS[key])
    if key.startswith(BEACONS_PREFIX):
        return ObjectName(kind=ObjectKind.TAKEOVER)
    if key.startswith(MOMENT_PREFIX):
        return ObjectName(kind=ObjectKind.MOMENT)
    if (shared := _SHARED_OBJECT.fullmatch(key)) is not None:
        kind = ObjectKind.SEGMENT if shared[1] == "segments" else ObjectKind.UPLOAD
        return ObjectName(kind=kind, number=int(shared[2]))
    if (branch := _BRANCH_OBJECT.fullmatch(key)) is not None:
        return ObjectName(kind=ObjectKind.BRANCH, number=int(branch[3]))
    if (standby := _STANDBY_OBJECT.fullmatch(key)) is not None:
        return ObjectName(kind=ObjectKind.STANDBY, number=int(standby[2]))
    found = _LOG_OBJECT.fullmatch(key)
    if found is None:
        return ObjectName(kind=ObjectKind.UNKNOWN)
    log, leader, folder, number = found.groups()
    leader_id = None if leader is None else LeaderId(int(leader))
    if leader_id is not None and log != leader_prefix(leader_id):
        return ObjectName(kind=ObjectKind.UNKNOWN)
    kind = _KINDS[folder]
    if kind is ObjectKind.HANDOVER and leader_id is None:
        return ObjectName(kind=ObjectKind.UNKNOWN)
    return ObjectName(kind=kind, log=log, leader_id=leader_id, number=int(number))
