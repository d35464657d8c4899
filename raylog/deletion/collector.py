"""The garbage collector: the only component that deletes a fenced log's objects. See docs/internals/deletion.md.

Each round is a mark and sweep. It lists the candidates for deletion, reads every log to find the objects that are still
needed, and deletes the other candidates. **The listing must come first**, so that an object written after its log was
read is never mistaken for garbage.

If the candidates are too many to hold in memory, the round reads the logs first, and then deletes the garbage in
batches while it lists. **The age limit then comes first**: it is fixed before the logs are read, so a later listing
finds no candidate that an earlier one would not have found.

Branches' pins are read after the logs (``raylog.deletion.pins``). They are read again once the collector has announced
what it will delete (``raylog.deletion.intents``).

All logs are read, because a partition that has moved still has records in its earlier leaders' slots. A partition
that moves meanwhile is marked from its handover (``raylog.deletion.moves``). Nothing is deleted if a log or an index
page cannot be read, or if an adopted partition is not found and its topic's deletion is not recorded
(``raylog.deletion.recent_deletions``). A round is idempotent and may be interrupted anywhere.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Set
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass, field
from itertools import compress, filterfalse
from typing import Final

from raylog.bucket.source import Source
from raylog.deletion.history import Past, forget_deletions, kept_since
from raylog.deletion.intents import forget_intents, put_intent
from raylog.deletion.listing import (
    Candidates,
    Lister,
    Logs,
    TooManyCandidatesError,
    floors,
    list_candidates,
    list_logs,
    visit_candidates,
)
from raylog.deletion.marks import DeletedTopics, LeaderMark, mark_leader_log
from raylog.deletion.moves import Moves
from raylog.deletion.pace import PacedDeletes
from raylog.deletion.pins import needed_by_branches
from raylog.deletion.recent_deletions import deleted_since
from raylog.deletion.rules import Doomed, LogMark, Reason, SweepRules, plan_sweep
from raylog.deletion.vacant_logs import checkpoint_vacant_log
from raylog.model.errors import NotFoundError, RetryError
from raylog.model.ids import LeaderId, TopicPartition
from raylog.model.limits import Limits
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.storage.checkpoint import latest_checkpoint
from raylog.storage.in_parallel import in_parallel
from raylog.storage.key_set import KeySet
from raylog.storage.keys import METADATA_PREFIX, NEEDED_BY_BRANCHES_PREFIX, leader_prefix, object_name
from raylog.storage.store_clock import store_now_ms
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore
from raylog.storage.upload import uploaded_at_ms

_LOG_CONCURRENCY: Final = 16
_DELETE_CONCURRENCY: Final = 8
_FRESH_SHARE: Final = 0.5
"""If a round has taken this fraction of the grace period, it reads the logs again before deleting, because a topic may
have been restored and its pin removed in the meantime."""
_NO_PAST: Final = Past()
_OF_NO_LOG: Final = (Reason.UNREFERENCED_UPLOAD, Reason.UNREFERENCED_SEGMENT)


@dataclass(frozen=True, slots=True, kw_only=True)
class Collected:
    """The result of one round of garbage collection."""

    objects: int = 0
    """The number of objects that were old enough to be considered for deletion."""
    deleted: int = 0
    deleted_bytes: int = 0
    reasons: dict[Reason, int] = field(default_factory=dict)
    """The number of deleted objects, by reason."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Marks:
    logs: dict[str, LogMark]
    """The objects that each log needs, by the log's prefix."""
    vacant_ends: dict[LeaderId, int]
    """The last appended slot of each leader that has no partitions left. Such a log needs a final checkpoint before its
    slots can be deleted. Leaders that already have that checkpoint are left out."""
    missing: set[TopicPartition]
    """The adopted partitions that are in no leader's log or handover."""


async def collect_garbage(
    store: ObjectStore,
    *,
    led: Collection[TopicPartition],
    clock: Clock,
    rng: Random,
    limits: Limits,
    logger: RoleLogger,
    past: Past = _NO_PAST,
    served_ms: int | None = None,
) -> Collected:
    """Run one round of garbage collection, and return how much was deleted. The round also writes checkpoints for
    leader logs that have no partitions left, so that a later round can delete their slots.

    ``led`` lists the partitions that the controller knew to be durably adopted before this round. As a safety check,
    each must be found in some leader's log or handover, unless its topic has been deleted since. ``past`` describes
    the history to retain for branches and restores. ``served_ms`` is a time on the store's clock since which every
    leader that takes uploads has been seen serving. Uploads age only until then.

    Raises RetryError if that check fails or the bucket is unavailable. Also raises CorruptError. After an error, some
    or all of the garbage remains.
    """
    now_ms = await store_now_ms(store)
    this = _Round(store, led=led, clock=clock, rng=rng, limits=limits, past=past, now_ms=now_ms, served_ms=served_ms)
    await forget_deletions(store, aged_before_ms=this.aged_before_ms)
    try:
        candidates = await list_candidates(
            store, aged_before_ms=this.candidates_before_ms, objects_max=limits.garbage.candidates_max
        )
    except TooManyCandidatesError:
        candidates = None
    await (_collect_in_batches(this) if candidates is None else _collect_listed(this, candidates))
    if this.has_written_intent:
        await forget_intents(store, aged_before_ms=this.aged_before_ms)
    for leader_id, slot in this.vacant_ends.items():
        await checkpoint_vacant_log(
            store, leader_id, slot, aged_before_ms=this.aged_before_ms, clock=clock, rng=rng, limits=limits
        )
    return _report(this, logger)


@dataclass(slots=True)
class _Round:
    """The state of one round, and the steps that protect every deletion, however the candidates are listed."""

    store: ObjectStore
    _: KW_ONLY
    led: Collection[TopicPartition]
    clock: Clock
    rng: Random
    limits: Limits
    past: Past
    now_ms: int
    """The store's time at the start of the round. All ages are measured from it, however long the round takes."""
    served_ms: int | None = None
    stale_s: float = 0.0
    """The boot time after which the latest marks are too old to delete by."""
    vacant_ends: Mapping[LeaderId, int] = field(default_factory=dict)
    has_written_intent: bool = False
    candidates: int = 0
    kept_uploads: int = 0
    """The unreferenced uploads that wait for a leader's heartbeat."""
    deleted_bytes: int = 0
    reasons: Counter[Reason] = field(default_factory=Counter)
    paced: PacedDeletes = field(init=False)

    def __post_init__(self) -> None:
        self.paced = PacedDeletes(self.store, self.clock, self.limits.garbage)

    @property
    def aged_before_ms(self) -> int:
        return self.now_ms - _grace_ms(self.limits)

    @property
    def past_ms(self) -> int:
        return 0 if self.past.oldest_ms is None else self.now_ms - self.past.oldest_ms

    @property
    def candidates_before_ms(self) -> int:
        """The age limit: no object written after this time is deleted."""
        return self.aged_before_ms - self.past_ms

    async def mark(self, leaders: Collection[LeaderId]) -> _Marks:
        stale_s = self.clock.boottime() + _FRESH_SHARE * _grace_ms(self.limits) / 1000
        marks = await _mark(self.store, leaders, self.led, clock=self.clock, rng=self.rng, limits=self.limits)
        await self._require_deleted(marks.missing)
        self.stale_s = stale_s
        return marks

    async def _require_deleted(self, missing: Set[TopicPartition]) -> None:
        """Raise RetryError unless the topics of these partitions have been deleted, because their objects would be
        mistaken for garbage."""
        if not missing:
            return
        # The controller listed its partitions shortly before the round began.
        since_ms = self.now_ms - _grace_ms(self.limits) // 2
        deleted = await deleted_since(self.store, since_ms, clock=self.clock, rng=self.rng, limits=self.limits.log)
        if lost := [partition for partition in missing if partition.topic_id not in deleted]:
            raise RetryError(
                f"No leader's log holds {len(lost)} partitions (such as {min(lost)}): a log or some of its slots are "
                "missing, so nothing is collected in this round."
            )
        self.led = set(self.led) - missing  # a long round may outlast the slots that record the deletions

    def may_gain_reference(self, doomed: Doomed) -> bool:
        """Return whether this is an upload that a slot in flight may reference. A serving leader has no overdue slot,
        but the last slots of a leader that is down can arrive at any time until its successor opens the log."""
        return (
            doomed.reason is Reason.UNREFERENCED_UPLOAD
            and self.served_ms is not None
            and uploaded_at_ms(object_name(doomed.key).number) > self.served_ms - _grace_ms(self.limits)
        )

    async def pinned(self) -> list[KeySet]:
        """Return the objects that branches, restores and the retained history need. Call this after ``mark``."""
        needed = await needed_by_branches(self.store, aged_before_ms=self.aged_before_ms, past_ms=self.past_ms)
        return [*needed, self.past.needed]

    async def delete(
        self, doomed: list[Doomed], mark_again: Callable[[Collection[LeaderId], list[Doomed]], Awaitable[list[Doomed]]]
    ) -> None:
        """Delete the objects in ``doomed`` that are not pinned. They must be garbage according to the latest marks.

        If those marks have become stale, ``mark_again`` must read these leaders' logs, and return the objects that are
        still garbage.
        """
        store = self.store
        await _check_past_is_covered(store, self.past, self.now_ms)
        settled = list(filterfalse(self.may_gain_reference, doomed))
        self.kept_uploads += len(doomed) - len(settled)
        doomed = _without(settled, await self.pinned())
        if intent := await put_intent(store, (one.key for one in doomed), self.rng):
            try:
                if _size_bytes(doomed) >= self.paced.step_bytes and not (await store.head(intent[0])).size:
                    self.paced.stop_pausing()  # the disk is full, so producers are waiting and the intent can expire
                doomed = _without(doomed, await self.pinned())
                if self.clock.boottime() > self.stale_s:
                    doomed = await mark_again(await Lister(store, self.aged_before_ms).leaders(), doomed)
            except RetryError:
                await store.delete(intent)
                raise
        doomed = await self._delete_checked(doomed)
        if intent:
            await store.delete(intent)
            self.has_written_intent = True
        self.deleted_bytes += _size_bytes(doomed)
        self.reasons.update(one.reason for one in doomed)

    async def _delete_checked(self, doomed: list[Doomed]) -> list[Doomed]:
        """Delete a batch that has passed all checks, and return the deleted objects.

        A leader whose release has stalled rewrites its handover without reading the intents. A round that waits for its
        pace therefore cannot rely on the listed age of a handover.
        """
        handovers: list[Doomed] = []
        may_pause = self.deleted_bytes + _size_bytes(doomed) >= self.paced.step_bytes
        if may_pause or self.reasons.total() + len(doomed) > self.paced.burst_keys:
            handovers = [one for one in doomed if one.reason is Reason.UNNAMED_HANDOVER]
            doomed = [one for one in doomed if one.reason is not Reason.UNNAMED_HANDOVER]
        await _sweep(self.paced, doomed, self.limits.garbage.delete_keys_max)
        if not handovers:
            return doomed
        are_gone = await in_parallel(self._delete_if_old, handovers, concurrency=_DELETE_CONCURRENCY)
        return [*doomed, *compress(handovers, are_gone)]

    async def _delete_if_old(self, doomed: Doomed) -> bool:
        await self.paced.admit(1)
        with suppress(NotFoundError):
            if (await self.store.head(doomed.key)).modified_ms > self.candidates_before_ms:
                return False
            await self.store.delete([doomed.key])
        return True


def _size_bytes(doomed: list[Doomed]) -> int:
    return sum(one.size_bytes for one in doomed)


def _without(doomed: list[Doomed], pinned: list[KeySet]) -> list[Doomed]:
    return [one for one in doomed if not any(one.key in keys for keys in pinned)]


async def _collect_listed(this: _Round, candidates: Candidates) -> None:
    """Delete the garbage among candidates that fit in memory."""

    def plan(marks: _Marks) -> list[Doomed]:
        grace_ms = this.now_ms - this.candidates_before_ms
        return plan_sweep(candidates.objects, marks.logs, now_ms=this.now_ms, grace_ms=grace_ms)

    async def mark_again(leaders: Collection[LeaderId], doomed: list[Doomed]) -> list[Doomed]:
        return sorted(set(doomed).intersection(plan(await this.mark(leaders))), key=lambda one: one.key)

    marks = await this.mark(candidates.leaders)
    this.candidates, this.vacant_ends = len(candidates.objects), marks.vacant_ends
    await this.delete(plan(marks), mark_again)


async def _collect_in_batches(this: _Round) -> None:
    """Delete the garbage among any number of candidates, holding only one batch of it in memory."""
    logs = await list_logs(this.store, aged_before_ms=this.candidates_before_ms)
    marks = await this.mark(logs.leaders)
    this.vacant_ends = marks.vacant_ends
    await _check_past_is_covered(this.store, this.past, this.now_ms)  # before any pin is removed as expired
    batches = _Batches(this, logs, SweepRules(marks.logs, logs.floors), await this.pinned())
    del marks  # the rules have a merged copy of the references
    await visit_candidates(this.store, logs, batches.consider, aged_before_ms=this.candidates_before_ms)
    await batches.delete()


class _Batches:
    """Gathers garbage from concurrent listings, and deletes it one batch at a time, in the order of its arrival."""

    def __init__(self, this: _Round, logs: Logs, rules: SweepRules, pinned: list[KeySet]) -> None:
        self._round = this
        self._floors = logs.floors
        self._rules = rules
        self._pinned = pinned
        """The round's first reading of the pins. That reading removed the expired pins of restores, whose objects must
        stay for the whole round, because the marks may not include them."""
        self._batch: list[Doomed] = []
        self._turn = asyncio.Lock()

    async def consider(self, found: ObjectMeta) -> None:
        """Add a candidate to the batch if it is garbage. Wait while a full batch is being deleted."""
        self._round.candidates += 1
        reason = self._rules.reason_to_delete(found.key)
        if reason is None or any(found.key in keys for keys in self._pinned):
            return
        async with self._turn:
            self._batch.append(Doomed(key=found.key, size_bytes=found.size, reason=reason))
            if len(self._batch) >= self._round.limits.garbage.candidates_max:
                await self.delete()

    async def delete(self) -> None:
        # The logs may have been marked again while an object was waiting to join the batch.
        doomed, self._batch = self._still_garbage(self._batch), []
        if doomed:
            await self._round.delete(doomed, self._mark_again)

    async def _mark_again(self, leaders: Collection[LeaderId], doomed: list[Doomed]) -> list[Doomed]:
        self._rules = SweepRules((await self._round.mark(leaders)).logs, self._floors)
        return self._still_garbage(doomed)

    def _still_garbage(self, doomed: list[Doomed]) -> list[Doomed]:
        return [one for one in doomed if self._rules.reason_to_delete(one.key)]


async def _check_past_is_covered(store: ObjectStore, past: Past, now_ms: int) -> None:
    """Raise RetryError if the bucket's history retention was extended after this round of garbage collection was
    planned. The round protects only the history in ``past``, so it could delete objects that are now needed."""
    kept_ms = await kept_since(store, now_ms)
    if kept_ms is not None and (past.oldest_ms is None or kept_ms < past.oldest_ms):
        raise RetryError("The retained history has just been extended, so nothing is collected in this round.")


def _report(this: _Round, logger: RoleLogger) -> Collected:
    collected = Collected(
        objects=this.candidates,
        deleted=this.reasons.total(),
        deleted_bytes=this.deleted_bytes,
        reasons=dict(this.reasons),
    )
    logger.info(
        "garbage collected",
        extra=fields(
            objects=collected.objects,
            deleted=collected.deleted,
            bytes=collected.deleted_bytes,
            kept_uploads=this.kept_uploads,
            **{reason.name.lower(): count for reason, count in collected.reasons.items()},
        ),
    )
    return collected


async def collectable(store: ObjectStore, *, limits: Limits) -> Mapping[str, int]:
    """Return a fingerprint of the bucket that changes when there may be new garbage. The caller uses it to decide
    whether to run garbage collection again.

    The fingerprint is a mapping with three kinds of entry:

    - Each fenced log's prefix maps to the slot number below which slots may be deleted.
    - The key of each pin older than the grace period maps to 0. Removing a restored topic's pin thus triggers another
      round, which can delete the objects that the pin protected.
    - While the bucket's disk is nearly full, an entry changes once in each grace period, so that surveys continue.

    Raises RetryError if the bucket is unavailable.
    """
    now_ms = await store_now_ms(store)
    aged_before_ms = (await oldest_kept(store, now_ms, limits) or now_ms) - _grace_ms(limits)
    pins = await Lister(store, aged_before_ms).between(NEEDED_BY_BRANCHES_PREFIX)
    room = store.room()
    urgency = {"nearly full": now_ms // max(1, _grace_ms(limits))} if room is not None and room.is_nearly_full else {}
    return await floors(store, aged_before_ms=aged_before_ms) | {found.key: 0 for found in pins} | urgency


async def oldest_kept(store: ObjectStore, now_ms: int, limits: Limits) -> int | None:
    """Return the oldest point in time that garbage collection must keep readable at the store's time ``now_ms``, or
    None if no history is retained. Raises RetryError if the bucket is unavailable."""
    grace_ms = _grace_ms(limits)
    # A history is kept for half a grace period longer, so that its oldest point in time can still be used after it was
    # shown.
    return await kept_since(store, now_ms - grace_ms // 2, aged_before_ms=now_ms - grace_ms)


def _grace_ms(limits: Limits) -> int:
    return int(limits.deletion_grace_s * 1000)


async def _mark(
    store: ObjectStore,
    leaders: Collection[LeaderId],
    led: Collection[TopicPartition],
    *,
    clock: Clock,
    rng: Random,
    limits: Limits,
) -> _Marks:
    """Read the fenced logs to find the objects that are still needed.

    ``led`` lists the partitions that leaders are known to have adopted. The caller must check the missing ones.
    """
    metadata = await latest_checkpoint(store, METADATA_PREFIX)
    source = Source(store, clock=clock, rng=rng, limits=limits.log)
    deleted, moves = DeletedTopics(source), Moves(source)

    async def mark(leader_id: LeaderId) -> LeaderMark:
        try:
            return await mark_leader_log(store, leader_id, clock=clock, rng=rng, limits=limits.log, deleted=deleted)
        except NotFoundError as error:  # another collector has deleted a replaced page, or the bucket is damaged
            raise RetryError(
                f"An index page of leader {leader_id} was not found, so nothing is collected in this round: {error}"
            ) from error

    await moves.begin()
    logs = dict(zip(leaders, await in_parallel(mark, leaders, concurrency=_LOG_CONCURRENCY), strict=True))
    moved = await moves.mark(logs)
    of_metadata = LogMark(checkpoint_slot=metadata.slot if metadata else 0, references=moved.references)
    marks = _Marks(logs={METADATA_PREFIX: of_metadata}, vacant_ends={}, missing=set(led).difference(moved.partitions))
    for leader_id, marked in logs.items():
        marks.logs[leader_prefix(leader_id)] = marked.mark
        if marked.mark.is_vacant and marked.last_append is not None:
            marks.vacant_ends[leader_id] = marked.last_append.slot
        marks.missing.difference_update(marked.partitions)
    return marks


async def _sweep(paced: PacedDeletes, doomed: list[Doomed], batch_max: int) -> None:
    """Delete the garbage objects in ``doomed``, up to ``batch_max`` per request. Slots are deleted in ascending order,
    so that a crash leaves the rest of a log contiguous."""
    of_logs = [one for one in doomed if one.reason not in _OF_NO_LOG]
    for batch in _batches(of_logs, batch_max):
        await paced.delete_in_steps(batch)
    others = [one for one in doomed if one.reason in _OF_NO_LOG]
    await in_parallel(paced.delete_in_steps, _batches(others, batch_max), concurrency=_DELETE_CONCURRENCY)


def _batches(doomed: list[Doomed], batch_max: int) -> Iterator[list[Doomed]]:
    return (doomed[first : first + batch_max] for first in range(0, len(doomed), batch_max))
