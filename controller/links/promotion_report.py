"""Pure functions that work out which data a standby cluster was missing when it was promoted."""

from collections import Counter
from collections.abc import Collection, Sequence
from typing import Final

from raylog.controller.links.copies import Copies
from raylog.controller.metadata.state import MetadataState
from raylog.model.replicated import (
    CutTransaction,
    EndedTransaction,
    PromotionReport,
    ReplicatedState,
    TransactionalProducer,
)

_RECENT_MS: Final = 60_000
"""Transactional producers count as recent if they were active within this time of the latest one. It is well above a
file WAL's flush delay, 10 s by default."""


def promotion_report(
    own: MetadataState,
    state: ReplicatedState,
    copies: Copies,
    ended: Collection[EndedTransaction],
    *,
    is_forced: bool,
    missing_topics: Collection[str],
    now_ms: int,
) -> PromotionReport:
    ends, positions = state.final_ends or {}, state.positions
    markers = Counter(one.partition for one in ended)
    behind: Counter[str] = Counter()
    unknown = 0
    for partition, end_offset in ends.items():
        copied = copies.of(partition)
        source_end = max(positions.ends.get(partition, -1), -1 if copied is None else copied.source_end_offset)
        unknown += source_end < 0
        behind[own.topics[partition.topic_id].name] += max(0, source_end - (end_offset - markers[partition]))
    offsets = [one for one in positions.offsets if one.partition in ends]
    names = {one.producer_id: one.transactional_id for one in positions.producers}
    cut = [
        CutTransaction(
            names.get(one.producer_id, ""),
            one.producer_id,
            own.topics[one.partition.topic_id].name,
            one.partition.partition,
            one.first_offset,
            one.is_commit,
        )
        for one in ended
        if one.partition in ends
    ]
    return PromotionReport(
        is_forced=is_forced,
        detached_ms=now_ms,
        settings_ms=state.settings_ms,
        positions_ms=state.positions_ms,
        offsets_behind=dict(+behind),
        unknown_partitions=unknown,
        missing_topics=tuple(sorted(missing_topics)),
        groups=len({one.group_id for one in offsets}),
        offsets_lowered=sum(one.offset > ends[one.partition] for one in offsets),
        has_all_coordinators=True,
        cut=tuple(sorted(cut)),
        recent_producers=_recent(positions.producers),
    )


def _recent(producers: Sequence[TransactionalProducer]) -> tuple[TransactionalProducer, ...]:
    latest_first = sorted(producers, key=lambda one: -one.active_ms)
    return tuple(one for one in latest_first if latest_first[0].active_ms - one.active_ms <= _RECENT_MS)
