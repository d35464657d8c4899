"""Stores a standby cluster's state (``raylog.model.replicated``) under ``follower/`` in its own bucket.

Each object is in the slot format, of kind STANDBY, with JSON as its metadata section. Functions that use the store
raise RetryError, and readers also raise CorruptError.

Each version of the replicated state is a new, numbered object, and readers use the highest number. The number's high
bits hold the controller's epoch. So neither a fenced controller nor a delayed PUT can reinstate an older state, which
might bring back a revoked user.
"""

import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict
from itertools import starmap
from typing import Any, Final
from uuid import UUID

from raylog.model.errors import CorruptError, NewerFormatError, NotFoundError
from raylog.model.ids import LogEpoch, TopicId, TopicPartition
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
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Random
from raylog.storage.keys import (
    ENDED_TRANSACTIONS_PREFIX,
    PROMOTION_REPORT_KEY,
    REPLICATED_STATE_PREFIX,
    number_of,
    numbered,
)
from raylog.storage.slot_format import WRITER_ID_BYTES, SlotKind
from raylog.storage.state_object import decode_state, encode_state
from raylog.storage.stores.object_store import ObjectStore

VERSION: Final = 2
"""Adds the positions of share groups. Objects without any have version 1."""
_SEQUENCE_BITS: Final = 32
_RANDOM_BITS: Final = 63


def replicated_state_key(controller_epoch: int, sequence: int) -> str:
    return numbered(REPLICATED_STATE_PREFIX, controller_epoch << _SEQUENCE_BITS | sequence)


async def replicated_state_keys(store: ObjectStore) -> list[str]:
    """Return the keys of the stored versions of a standby cluster's replicated state, oldest first."""
    return [found.key async for found in store.list(REPLICATED_STATE_PREFIX)]


async def put_replicated_state(store: ObjectStore, key: str, state: ReplicatedState, rng: Random) -> None:
    await store.put_if_absent(key, _object(key, encode_replicated_state(state), rng))


async def read_replicated_state(store: ObjectStore) -> ReplicatedState:
    """Return the newest state that a standby has replicated from its primary, or an empty state if none is stored.
    Raises NotFoundError if it is replaced during the call."""
    keys = await replicated_state_keys(store)
    return decode_replicated_state(await store.get(keys[-1]), keys[-1]) if keys else ReplicatedState()


async def put_ended_transactions(store: ObjectStore, ended: Iterable[EndedTransaction], rng: Random) -> None:
    key = numbered(ENDED_TRANSACTIONS_PREFIX, rng.getrandbits(_RANDOM_BITS))
    await store.put_if_absent(key, _object(key, encode_ended_transactions(ended), rng))


async def read_ended_transactions(store: ObjectStore) -> set[EndedTransaction]:
    """Return the transactions that a standby's leaders have ended for its promotion, without the duplicates that a
    restarted leader may have stored."""
    keys = [found.key async for found in store.list(ENDED_TRANSACTIONS_PREFIX)]
    return {one for key in keys for one in decode_ended_transactions(await store.get(key), key)}


async def put_promotion_report(store: ObjectStore, report: PromotionReport, rng: Random) -> None:
    await store.put(PROMOTION_REPORT_KEY, _object(PROMOTION_REPORT_KEY, encode_promotion_report(report), rng))


async def read_promotion_report(store: ObjectStore) -> PromotionReport | None:
    """Return the report on a standby cluster's promotion. Return None if the cluster has not been promoted, or was
    promoted by a Raylog version that wrote no report."""
    try:
        return decode_promotion_report(await store.get(PROMOTION_REPORT_KEY), PROMOTION_REPORT_KEY)
    except NotFoundError:
        return None


async def delete_all_but_report(store: ObjectStore) -> None:
    """Delete the replication state that a standby cluster kept in its bucket, leaving only the report on its promotion.
    Call this once the promotion is durable."""
    prefixes = (REPLICATED_STATE_PREFIX, ENDED_TRANSACTIONS_PREFIX)
    await store.delete([found.key for prefix in prefixes async for found in store.list(prefix)])


def verify_standby_object(data: bytes, key: str) -> None:
    if key.startswith(REPLICATED_STATE_PREFIX):
        decode_replicated_state(data, key)
    elif key.startswith(ENDED_TRANSACTIONS_PREFIX):
        decode_ended_transactions(data, key)
    else:
        decode_promotion_report(data, key)


def encode_replicated_state(state: ReplicatedState) -> bytes:
    positions = state.positions
    has_shares = any(one.unfinished is not None for one in positions.offsets)
    return _json(
        {
            "slot": state.slot,
            "settings": state.settings,
            "settings_ms": state.settings_ms,
            "positions_ms": state.positions_ms,
            "ends": list(positions.ends.items()),
            "offsets": [one[:-1] if one.unfinished is None else one for one in positions.offsets],
            "group_log_ends": positions.group_log_ends,
            "committed": sorted(positions.committed),
            "producers": positions.producers,
            "final_ends": None if state.final_ends is None else list(state.final_ends.items()),
        },
        version=VERSION if has_shares else 1,
    )


def decode_replicated_state(data: bytes, key: str) -> ReplicatedState:
    def state(values: dict[str, Any]) -> ReplicatedState:
        positions = Positions(
            ends=dict(_places(values["ends"])),
            offsets=tuple(starmap(_group_offset, values["offsets"])),
            group_log_ends=tuple(values["group_log_ends"]),
            committed=frozenset(_places(values["committed"])),
            producers=tuple(TransactionalProducer(*row) for row in values["producers"]),
        )
        return ReplicatedState(
            slot=values["slot"],
            settings=values["settings"],
            settings_ms=values["settings_ms"],
            positions=positions,
            positions_ms=values["positions_ms"],
            final_ends=None if values["final_ends"] is None else dict(_places(values["final_ends"])),
        )

    return _decoded(data, key, state)


def encode_ended_transactions(ended: Iterable[EndedTransaction]) -> bytes:
    return _json({"ended": list(ended)})


def decode_ended_transactions(data: bytes, key: str) -> list[EndedTransaction]:
    return _decoded(
        data, key, lambda values: [EndedTransaction(_partition(row), *rest) for row, *rest in values["ended"]]
    )


def encode_promotion_report(report: PromotionReport) -> bytes:
    return _json(asdict(report))


def decode_promotion_report(data: bytes, key: str) -> PromotionReport:
    def report(values: dict[str, Any]) -> PromotionReport:
        values["missing_topics"] = tuple(values["missing_topics"])
        values["cut"] = tuple(CutTransaction(*row) for row in values["cut"])
        values["recent_producers"] = tuple(TransactionalProducer(*row) for row in values["recent_producers"])
        return PromotionReport(**values)

    return _decoded(data, key, report)


def _json(values: Mapping[str, object], *, version: int = 1) -> bytes:
    return json.dumps({"version": version, **values}, separators=(",", ":"), default=str).encode()


def _object(key: str, meta: bytes, rng: Random) -> list[Buffer]:
    writer_id = rng.randbytes(WRITER_ID_BYTES)
    return encode_state(SlotKind.STANDBY, number=number_of(key), epoch=LogEpoch(0), writer_id=writer_id, state=meta)


def _decoded[T](data: bytes, key: str, build: Callable[[dict[str, Any]], T]) -> T:
    _, meta = decode_state(SlotKind.STANDBY, data, key)
    try:
        values = json.loads(meta)
        if (version := values.pop("version")) > VERSION:
            raise NewerFormatError(
                f"'{key}' has version {version}, but this Raylog reads version {VERSION}: use a newer Raylog."
            )
        return build(values)
    except (ValueError, KeyError, TypeError) as error:
        raise CorruptError(f"'{key}' cannot be decoded: {error!r}") from error


def _group_offset(group: str, topic: str, row: Any, offset: int, metadata: str, unfinished: Any = None) -> GroupOffset:
    ranges = None if unfinished is None else tuple(starmap(Unfinished, unfinished))
    return GroupOffset(group, topic, _partition(row), offset, metadata, ranges)


def _partition(row: Any) -> TopicPartition:
    topic_id, number = row
    return TopicPartition(TopicId(UUID(topic_id)), number)


def _places(rows: Any) -> list[tuple[TopicPartition, int]]:
    return [(_partition(row), offset) for row, offset in rows]
