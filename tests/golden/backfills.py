"""The golden files of backfills: a WAL entry, a slot and a checkpoint with a partition's Kafka segments."""

from dataclasses import replace

from raylog.leader_log.log_state import LogSnapshot
from raylog.model.ids import Lsn, TopicPartition
from raylog.storage.backfill_entry import decisions_entry, decode_decisions
from raylog.storage.backfill_format import BackfillStep, KafkaSegment
from raylog.storage.data_object import SlotMeta, decode_meta, encode_meta
from raylog.storage.slot_events import BackfillChanged
from raylog.storage.slot_format import SlotKind
from tests.golden.golden import Golden
from tests.golden.objects import (
    CHECKPOINT_KEY,
    SLOT,
    SLOT_KEY,
    newer_envelope,
    newer_slot,
    parts_of,
    plain,
    read_checkpoint,
    slot,
    with_meta,
    write_checkpoint,
)
from tests.golden.partitions import CHANGES, ORDERS, PARTITIONS, RELEASES, TAKE_OVER_WITH_CHANGES

_EXPIRED_BEFORE_MS = 1_699_400_000_000
_SEGMENTS = (
    KafkaSegment(17, 69, 99, 1_699_000_000_000, 1_699_600_000_000, 2**31 - 1),
    KafkaSegment(100, 150, 150, 1_699_700_000_000, 1_700_000_000_001, 44),
)
_DECISIONS = {
    100: BackfillStep(_SEGMENTS[1], True, _EXPIRED_BEFORE_MS),
    151: BackfillStep(None, True, _EXPIRED_BEFORE_MS),
}
EVENTS = [
    replace(TAKE_OVER_WITH_CHANGES, changes=CHANGES | {"backfills": [list(each) for each in _SEGMENTS]}),
    BackfillChanged(partition=TopicPartition(ORDERS, 0), segments=_SEGMENTS, expired_before_ms=_EXPIRED_BEFORE_MS),
]
_PARTITIONS = (replace(PARTITIONS[0], state=replace(PARTITIONS[0].state, backfills=_SEGMENTS)), PARTITIONS[1])

BACKFILLS = [
    Golden(
        file="wal-backfill-entry-v1.bin",
        section="Backfills",
        read=decode_decisions,
        value=_DECISIONS,
        write=lambda: b"".join(decisions_entry(Lsn(1), _DECISIONS).parts),
        newer={"entry": lambda data: data.replace(b'"version":1', b'"version":2')},
    ),
    Golden(
        file="leader-slot-v3-with-a-backfill.bin",
        section="Meta of a leader's slot",
        read=lambda data: list(decode_meta(parts_of(data, SLOT_KEY)[2]).events),
        value=EVENTS,
        write=lambda: slot(SlotKind.APPEND, SLOT, b"", encode_meta(SlotMeta(events=EVENTS))),
        newer={"slot": newer_slot, "meta": with_meta(newer_envelope, SLOT_KEY)},
    ),
    Golden(
        file="leader-checkpoint-v7.bin",
        section="State of a leader's checkpoint",
        read=read_checkpoint,
        value=plain(LogSnapshot(partitions=_PARTITIONS, releases=RELEASES)),
        write=lambda: write_checkpoint(_PARTITIONS),
        newer={"slot": newer_slot, "state": with_meta(newer_envelope, CHECKPOINT_KEY)},
    ),
]
