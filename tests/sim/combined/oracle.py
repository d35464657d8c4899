"""Checks the records and group offsets that any cluster serves against the lineage of its topics."""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping

from raylog.lab.history.history import Part, key_of
from tests.sim.combined.lineage import Fork, Topic, Transaction, Write

_CLOCKS_S = 1.0
"""How early a leader may expire a record, measured by the producer's clock."""

_NO_OFFSET = (-1, -1)

Records = list[tuple[int, str]]
"""Offsets and values."""


def check_served(topic: Topic, part: Part, records: Records, now_s: float) -> Iterator[str]:
    """Find records that must never be served here. The others are required from now on."""
    if not records:
        return
    allowed = {write.value: write for write, _ in topic.allowed() if write.partition == part.index}
    for offset, value in records:
        if (write := allowed.get(value)) is None:
            yield f"{part}@{offset} is {value}, which is aborted or outside the topic's lineage"
        elif write.offset not in (None, offset):
            yield f"{part}@{offset} is {value}, which has the offset {write.offset}"
        else:
            write.offset = offset
            topic.read_s.setdefault(write, now_s)


def check_complete(topics: Iterable[Topic], logs: Mapping[Part, Records], now_s: float) -> Iterator[str]:
    """Find lost records and partial transactions in logs that were read to their ends."""
    present: defaultdict[tuple[Transaction, tuple[Fork, ...]], list[str]] = defaultdict(list)
    absent: defaultdict[tuple[Transaction, tuple[Fork, ...]], list[str]] = defaultdict(list)
    for topic in topics:
        served = {value for part in topic.parts for _, value in logs[part]}
        required = topic.required()
        for write, forks in topic.allowed():
            part = Part(topic.name, write.partition)
            is_missing = write.value not in served and not _may_be_gone(topic, write, logs[part], now_s)
            if is_missing and write in required:
                yield f"{part}@{write.offset} has lost {write.value}"
            if write.transaction is not None and all(fork.is_atomic for fork in forks):
                if is_missing:
                    absent[write.transaction, forks].append(write.value)
                elif write.value in served:
                    present[write.transaction, forks].append(write.value)
    for transaction, values in absent.items():
        if transaction in present:
            yield f"a transaction is partial: it has {present[transaction]} without {values}"


def check_expired(topic: Topic, logs: Mapping[Part, Records], now_s: float) -> Iterator[str]:
    """Find records that are still served, although they had expired at ``now_s``."""
    expired = {write.value for write, _ in topic.allowed() if write.sent_s + topic.retention_s < now_s}
    for part in topic.parts:
        yield from (f"{part}@{offset} has outlived its retention" for offset, value in logs[part] if value in expired)


def check_offset(topic: Topic, part: Part, group: str, offset: int) -> Iterator[str]:
    """Find a committed offset that is stale, lost or foreign, or that would make the group skip records."""
    allowed = _allowed_offsets(topic, part.index, group, math.inf, math.inf)
    if not any(first <= offset <= last for first, last in allowed):
        yield f"group {group} resumes {part} at {offset} instead of within one of {sorted(allowed)}"


def _allowed_offsets(
    topic: Topic, partition: int, group: str, acknowledged_before_s: float, sent_before_s: float
) -> set[tuple[int, int]]:
    """Return the inclusive ranges of offsets that the group can have had between the two times."""
    commits = [each for each in topic.commits if (each.group, each.partition) == (group, partition)]
    certain = [each for each in commits if each.acknowledged_s < acknowledged_before_s]
    replaced = set(certain[:-1])
    allowed = {(each.offset, each.offset) for each in commits if each.sent_s <= sent_before_s and each not in replaced}
    if certain:
        return allowed
    if topic.origin is None:
        return allowed | {_NO_OFFSET}
    ancestor, fork = topic.origin
    if not fork.has_offsets:
        in_flight = [
            each for each in ancestor.commits if each.acknowledged_s == math.inf and ancestor.name == topic.name
        ]
        allowed.add(_NO_OFFSET)
        allowed |= {(one.offset, one.offset) for one in in_flight if (one.group, one.partition) == (group, partition)}
        if fork.has_offsets is False:
            return allowed
    copied_before_s = fork.acknowledged_before_s if fork.complete_s <= acknowledged_before_s else -math.inf
    if acknowledged_before_s < fork.complete_s:
        allowed.add(_NO_OFFSET)  # before its promotion, a standby may lack even the offsets that its primary inherited
    # An offset beyond the end of the copied partition moves back to that end, which lies between these two.
    end_min = 0 if fork.is_forced else ancestor.certain_end(partition, copied_before_s)
    own = [write.offset for write in topic.writes if write.partition == partition and write.offset is not None]
    end_max = min(own, default=math.inf) if fork.caps_offsets and not fork.repeats_group_moves else math.inf
    copied_until_s = math.inf if fork.repeats_group_moves else fork.sent_before_s
    for first, last in _allowed_offsets(ancestor, partition, group, copied_before_s, copied_until_s):
        if first <= last:
            allowed.add((min(first, end_min), int(min(last, end_max))))
    return allowed


def _may_be_gone(topic: Topic, write: Write, log: Records, now_s: float) -> bool:
    """Return whether retention or log compaction may have removed the record."""
    if write.sent_s + topic.retention_s <= now_s + _CLOCKS_S:
        return True
    if not topic.is_compacted:
        return False
    own_offset = -1 if write.offset is None else write.offset  # librdkafka may report a delivery without its offset
    return any(offset > own_offset and key_of(value) == key_of(write.value) for offset, value in log)
