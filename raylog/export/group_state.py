"""Finds the records that Kafka needs beyond the copies of the coordinators' logs, so that groups continue where they
were.

Raylog keeps two things in record types that Kafka skips: share groups' positions, and the offsets of transactions whose
commit is in progress. A position may also lie beyond the end of its partition's copy, if clients were still running.

Kafka cannot load Raylog's other records of share groups, such as a member's tombstone without one for its assignment.
A log that has any is therefore written again without them.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from raylog.bucket.coordinator_logs import Commits, Replayable, Transactions, committed_offsets
from raylog.coordination.effects import KeyValue, Place
from raylog.coordination.inheritance import share_positions
from raylog.coordination.live_groups import LiveGroups
from raylog.coordination.records import GroupKey, OffsetKey, Part, decode_key, encode_key, encode_offset
from raylog.coordination.share.group import ShareGroup
from raylog.coordination.state_log import Replay
from raylog.export.exporter import Exporter, LogCopy
from raylog.export.formats import share_state
from raylog.export.kafka_log import segment_offsets
from raylog.export.log_segment import LOG, segment_file
from raylog.model.replicated import GroupOffset
from raylog.model.routing import GroupsTopic, TransactionsTopic
from raylog.protocol.batches.batch import headers
from raylog.protocol.batches.records import read_pairs


@dataclass(slots=True)
class GroupRecords:
    """The records to append to the partitions of Kafka's internal topics, by partition number."""

    offsets: defaultdict[int, list[KeyValue]] = field(default_factory=lambda: defaultdict(list))
    share_state: defaultdict[int, list[KeyValue]] = field(default_factory=lambda: defaultdict(list))
    replaced: set[int] = field(default_factory=set)
    """The partitions of ``__consumer_offsets`` whose records in ``offsets`` replace the copied ones."""


def group_records(exporter: Exporter, *, now_ms: int) -> GroupRecords:
    """Return the records to add to a complete copy. Raises CorruptError if a coordinator's log is damaged."""
    found, commits = GroupRecords(), Commits(transaction_states(exporter))
    for log in [log for log in exporter.logs.values() if log.topic == GroupsTopic]:
        groups, added = _replayed(exporter, log, LiveGroups()), found.offsets[log.number]
        copied = [record for _, record in _copied_records(exporter, log)]
        if len(kept := [record for record in copied if not _is_of_share_group(record)]) < len(copied):
            added += kept
            found.replaced.add(log.number)
        added += _changed_offsets(exporter, groups, Place(GroupsTopic, log.number), commits)
        for group in groups.groups.values():
            if isinstance(group, ShareGroup) and (positions := list(_exported_positions(exporter, group))):
                group.epoch = max(group.epoch, 1)  # a group that never had a member has no record of its own
                added.append(group.record(group.key(Part.EPOCH)))
                added.append(share_state.partition_metadata(group.group_id, positions))
                for one in positions:
                    found.share_state[share_state.state_partition(one)].append(share_state.snapshot(one, now_ms=now_ms))
    return found


def transaction_states(exporter: Exporter) -> list[Transactions]:
    """Replay the exported partitions of ``__transaction_state``. Raises CorruptError."""
    logs = [log for log in exporter.logs.values() if log.topic == TransactionsTopic]
    return [_replayed(exporter, log, Transactions()) for log in logs]


def _changed_offsets(exporter: Exporter, groups: LiveGroups, place: Place, commits: Commits) -> Iterator[KeyValue]:
    for group_id, (topic, number), one in committed_offsets(groups, place, commits):
        log, final = exporter.logs.get(f"{topic}-{number}"), one
        if log is not None and log.end_offset < one.offset:
            final = replace(one, offset=log.end_offset, leader_epoch=-1)
        if final is not groups.offsets[group_id].get(topic, number):
            yield KeyValue(encode_key(OffsetKey(group_id, topic, number)), encode_offset(final))


def _exported_positions(exporter: Exporter, group: ShareGroup) -> Iterator[GroupOffset]:
    for one in share_positions(group):
        log = exporter.logs.get(f"{one.topic}-{one.partition.partition}")
        if log is not None and log.partition == one.partition:
            yield one.within(log.end_offset)


def _is_of_share_group(record: KeyValue) -> bool:
    return isinstance(key := decode_key(record.key), GroupKey) and key.group_type == ShareGroup.type


def _replayed[S: Replayable](exporter: Exporter, log: LogCopy, state: S) -> S:
    replay = Replay()
    for offset, record in _copied_records(exporter, log):
        replay.add(offset, *record)
    for record in replay.records.values():
        state.replay(*record)
    return state


def _copied_records(exporter: Exporter, log: LogCopy) -> Iterator[tuple[int, KeyValue]]:
    """Yield the records in the copy of a coordinator's log, with their offsets. The coordinator keeps it short."""
    folder = exporter.folder.log(log.folder)
    for base_offset in segment_offsets(folder):
        data = segment_file(folder, base_offset, LOG).read_bytes()
        for header in headers(data):
            for offset, key, value in () if header.control else read_pairs(data, header):
                if log.log_start_offset <= offset < log.end_offset and key is not None:
                    yield offset, KeyValue(key, value)
