"""The golden files of the objects under ``follower/``."""

import re
from dataclasses import replace
from functools import partial
from uuid import UUID

from raylog.model.ids import TopicId, TopicPartition
from raylog.model.replicated import (
    CutTransaction,
    EndedTransaction,
    GroupOffset,
    Positions,
    PromotionReport,
    ReplicatedState,
    TransactionalProducer,
    Unfinished,
)
from raylog.storage import standby_objects as objects
from raylog.storage.keys import ENDED_TRANSACTIONS_PREFIX, PROMOTION_REPORT_KEY, number_of, numbered
from raylog.storage.slot_format import SlotKind
from tests.golden.golden import Golden
from tests.golden.objects import newer_slot, slot, with_meta

ORDERS = TopicPartition(TopicId(UUID(int=7)), 3)
PAYMENTS = TransactionalProducer(4711, "payments-1", 1_790_000_000_000)
STATE = ReplicatedState(
    slot=12,
    settings='{"version":10,"records":[{"type":"brokers_configured","configs":{}}]}',
    settings_ms=1_790_000_002_000,
    positions=Positions(
        ends={ORDERS: 120},
        offsets=(GroupOffset("billing", "orders", ORDERS, 115, "note"),),
        group_log_ends=(0, 9),
        committed=frozenset({(ORDERS, 100)}),
        producers=(PAYMENTS,),
    ),
    positions_ms=1_790_000_001_000,
    final_ends={ORDERS: 111},
)
WORKERS = GroupOffset("workers", "orders", ORDERS, 110, "", (Unfinished(90, 94, 2, 0), Unfinished(99, 99, 5, -2)))
WITH_SHARE_GROUP = replace(STATE, positions=replace(STATE.positions, offsets=(*STATE.positions.offsets, WORKERS)))
ENDED = [EndedTransaction(ORDERS, 100, 4711, True)]
REPORT = PromotionReport(
    is_forced=True,
    detached_ms=1_790_000_060_000,
    settings_ms=1_790_000_002_000,
    positions_ms=None,
    offsets_behind={"orders": 10},
    unknown_partitions=2,
    missing_topics=("clicks",),
    groups=1,
    offsets_lowered=1,
    has_all_coordinators=True,
    cut=(CutTransaction("payments-1", 4711, "orders", 3, 100, True),),
    recent_producers=(PAYMENTS,),
)


def _newer_version(meta):
    return re.sub(rb'^{"version":\d,', b'{"version":9,', meta)


def _golden(name, key, value, encode, decode, version=1):
    return Golden(
        file=f"{name}-v{version}.bin",
        section="Follower",
        read=partial(decode, key=key),
        value=value,
        write=lambda: slot(SlotKind.STANDBY, number_of(key), b"", encode(value)),
        newer={"slot": newer_slot, "meta": with_meta(_newer_version, key)},
    )


FOLLOWERS = [
    _golden(
        "state-of-follower",
        objects.replicated_state_key(2, 5),
        STATE,
        objects.encode_replicated_state,
        objects.decode_replicated_state,
    ),
    _golden(
        "state-of-follower",
        objects.replicated_state_key(2, 5),
        WITH_SHARE_GROUP,
        objects.encode_replicated_state,
        objects.decode_replicated_state,
        version=2,
    ),
    _golden(
        "transactions-ended-by-follower",
        numbered(ENDED_TRANSACTIONS_PREFIX, 99),
        ENDED,
        objects.encode_ended_transactions,
        objects.decode_ended_transactions,
    ),
    _golden(
        "report-of-follower",
        PROMOTION_REPORT_KEY,
        REPORT,
        objects.encode_promotion_report,
        objects.decode_promotion_report,
    ),
]
