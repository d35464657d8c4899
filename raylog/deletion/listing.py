"""Lists the objects that are old enough to be garbage, without reading through the many that are not."""

import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from itertools import chain
from typing import Final, NamedTuple

from raylog.deletion.rules import covered_slots
from raylog.model.ids import LeaderId
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import (
    LEADERS_PREFIX,
    METADATA_PREFIX,
    SEGMENTS_PREFIX,
    SELF_TEST_PREFIX,
    UPLOADS_PREFIX,
    ObjectKind,
    checkpoint_key,
    checkpoint_prefix,
    handover_prefix,
    leader_prefix,
    log_prefix,
    object_name,
    segment_key,
    slot_key,
    upload_key,
)
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, first_object, first_objects
from raylog.storage.upload import numbers_until

_LIST_CONCURRENCY: Final = 16
_PAGE: Final = 1000
_YOUNG_CHECKPOINTS_MAX: Final = 100
"""The listing of a log's checkpoints stops after this many in a row are too recent for garbage collection."""
_AFTER_ALL_KEYS: Final = "~"
"""Sorts after every character in Raylog's keys."""
_SEGMENTS: Final = [range(part << 57, (part + 1) << 57) for part in range(64)]
"""The range of segment numbers, divided into equal parts for concurrent listing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidates:
    objects: Sequence[ObjectMeta]
    leaders: Sequence[LeaderId]
    """Every leader that has a log. Any log may refer to any candidate, even if none of its own objects is a
    candidate."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Logs:
    """The fenced logs of a bucket whose candidates are too many to hold in memory."""

    leaders: Sequence[LeaderId]
    """Every leader that has a log."""
    floors: Mapping[str, int]
    """The slot of each log's newest checkpoint that is old enough, by the log's prefix."""


class TooManyCandidatesError(Exception):
    """The candidates do not fit in the memory allowed for them. Use ``visit_candidates`` instead."""


async def list_candidates(store: ObjectStore, *, aged_before_ms: int, objects_max: int = sys.maxsize) -> Candidates:
    """List the objects that may be garbage and were written no later than ``aged_before_ms``. Raises
    TooManyCandidatesError as soon as there are more than ``objects_max``."""
    lister = Lister(store, aged_before_ms, objects_max)
    if not store.can_list_after:
        return await lister.everything()
    leaders = await lister.leaders()
    logs = await in_parallel(lister.log, (METADATA_PREFIX, *map(leader_prefix, leaders)), concurrency=_LIST_CONCURRENCY)
    others = (
        await lister.numbered(SEGMENTS_PREFIX, segment_key, _SEGMENTS),
        await lister.numbered(UPLOADS_PREFIX, upload_key, numbers_until(aged_before_ms)),
        await lister.between(SELF_TEST_PREFIX),
    )
    return Candidates(objects=list(chain(*logs, *others)), leaders=leaders)


async def list_logs(store: ObjectStore, *, aged_before_ms: int) -> Logs:
    """Find every leader's log, and each log's newest checkpoint that was written no later than ``aged_before_ms``."""
    lister = Lister(store, aged_before_ms)
    covered: dict[str, int] = {}
    if store.can_list_after:
        leaders = await lister.leaders()

        async def add_floor(prefix: str) -> None:
            covered.update(covered_slots(await lister.checkpoints(prefix), aged_before_ms=aged_before_ms))

        await in_parallel(add_floor, (METADATA_PREFIX, *map(leader_prefix, leaders)), concurrency=_LIST_CONCURRENCY)
        return Logs(leaders=leaders, floors=covered)
    owners = set()
    for prefix in (LEADERS_PREFIX, METADATA_PREFIX):
        async for found in store.list(prefix):
            name = object_name(found.key)
            if name.leader_id is not None:
                owners.add(name.leader_id)
            if name.kind is ObjectKind.CHECKPOINT and found.modified_ms <= aged_before_ms:
                covered[name.log] = max(name.number, covered.get(name.log, 0))
    return Logs(leaders=sorted(owners), floors=covered)


async def visit_candidates(
    store: ObjectStore, logs: Logs, visit: Callable[[ObjectMeta], Awaitable[None]], *, aged_before_ms: int
) -> None:
    """Call ``visit`` for each object that may be garbage and was written no later than ``aged_before_ms``, without
    holding the objects in memory.

    Several key ranges are listed concurrently, so calls may overlap. The slots of one log are visited one at a time, in
    ascending order.
    """

    async def visit_range(keys: _KeyRange) -> None:
        async with aclosing(store.list(keys.prefix, start_after=keys.after)) as listed:  # type: ignore[type-var]
            async for each in listed:
                if each.key >= keys.end:
                    break
                if each.modified_ms <= aged_before_ms:
                    await visit(each)

    ranges = _candidate_ranges(logs, aged_before_ms) if store.can_list_after else [_KeyRange("")]
    await in_parallel(visit_range, ranges, concurrency=_LIST_CONCURRENCY)


class _KeyRange(NamedTuple):
    """The keys under ``prefix`` that lie strictly between ``after`` and ``end``."""

    prefix: str
    after: str = ""
    end: str = _AFTER_ALL_KEYS

    @classmethod
    def numbered(cls, prefix: str, key_of: Callable[[int], str], numbers: range) -> _KeyRange:
        return cls(prefix, key_of(numbers.start - 1) if numbers.start else "", key_of(numbers.stop))


def _candidate_ranges(logs: Logs, aged_before_ms: int) -> Iterator[_KeyRange]:
    for prefix in (METADATA_PREFIX, *map(leader_prefix, logs.leaders)):
        yield _KeyRange(handover_prefix(prefix))
        if floor := logs.floors.get(prefix, 0):
            yield _KeyRange(checkpoint_prefix(prefix), end=checkpoint_key(prefix, floor + 1))
            yield _KeyRange(log_prefix(prefix), end=slot_key(prefix, floor + 1))
    yield from (_KeyRange.numbered(UPLOADS_PREFIX, upload_key, part) for part in numbers_until(aged_before_ms))
    yield from (_KeyRange.numbered(SEGMENTS_PREFIX, segment_key, part) for part in _SEGMENTS)
    yield _KeyRange(SELF_TEST_PREFIX)


async def floors(store: ObjectStore, *, aged_before_ms: int) -> dict[str, int]:
    """Map each fenced log's prefix to the slot number below which unreferenced slots may be deleted.

    That is the slot of the log's newest checkpoint. Checkpoints written after ``aged_before_ms`` are ignored.
    """
    lister = Lister(store, aged_before_ms)
    prefixes = (METADATA_PREFIX, *map(leader_prefix, await lister.leaders()))
    listed = [await lister.checkpoints(prefix) for prefix in prefixes]
    return covered_slots(chain(*listed), aged_before_ms=aged_before_ms)


class Lister:
    """Lists the candidates for garbage collection:

    - each log's slots up to its newest sufficiently old checkpoint, and its old checkpoints and handovers;
    - uploads whose keys show that they are old enough;
    - old segments, and leftovers from self-tests.

    Most objects in a large bucket are too new or still needed for replay, and are neither requested nor held in memory.
    A store returns a thousand keys per request, so several key ranges are listed concurrently.
    """

    def __init__(self, store: ObjectStore, aged_before_ms: int, objects_max: int = sys.maxsize) -> None:
        """The methods raise TooManyCandidatesError once they have found more than ``objects_max`` objects in total."""
        self._store = store
        self._aged_before_ms = aged_before_ms
        self._objects_left = objects_max

    async def everything(self) -> Candidates:
        """Find all candidates with one full listing, for stores that cannot start a listing at a key."""
        objects, leaders = [], set()
        async with aclosing(self._store.list("")) as listed:  # type: ignore[type-var]
            async for each in listed:
                leaders.add(object_name(each.key).leader_id)
                if each.modified_ms <= self._aged_before_ms:
                    objects.append(self._counted(each))
        return Candidates(objects=objects, leaders=sorted(leader_id for leader_id in leaders if leader_id is not None))

    async def leaders(self) -> list[LeaderId]:
        """List the leaders that have a log, using one request per leader regardless of the log's length."""
        found = []
        after = LEADERS_PREFIX
        while listed := await first_object(self._store, LEADERS_PREFIX, start_after=after):
            folder = listed.key.split("/")[1]
            if folder.isascii() and folder.isdigit() and leader_prefix(LeaderId(int(folder))) == f"leaders/{folder}/":
                found.append(LeaderId(int(folder)))
            after = f"{LEADERS_PREFIX}{folder}/{_AFTER_ALL_KEYS}"
        return found

    async def log(self, prefix: str) -> list[ObjectMeta]:
        """List the checkpoints, handovers and slots of one fenced log that are old enough to be garbage.

        Slots are listed only up to the newest of the listed checkpoints. If no checkpoint is old enough, no slots are
        listed.
        """
        checkpoints = await self.checkpoints(prefix)
        found = checkpoints + await self.between(handover_prefix(prefix))
        floor = covered_slots(checkpoints, aged_before_ms=self._aged_before_ms).get(prefix, 0)
        return found + await self.between(log_prefix(prefix), end=slot_key(prefix, floor + 1)) if floor else found

    async def checkpoints(self, prefix: str) -> list[ObjectMeta]:
        """Return a log's checkpoints that are old enough for garbage collection. The listing stops after many newer
        ones in a row, because a bucket that retains history may have thousands."""
        found, young_in_a_row = [], 0
        async with aclosing(self._store.list(checkpoint_prefix(prefix))) as listed:  # type: ignore[type-var]
            async for each in listed:
                if each.modified_ms <= self._aged_before_ms:
                    found.append(self._counted(each))
                    young_in_a_row = 0
                elif (young_in_a_row := young_in_a_row + 1) == _YOUNG_CHECKPOINTS_MAX:
                    break
        return found

    async def numbered(self, prefix: str, key_of: Callable[[int], str], parts: Sequence[range]) -> list[ObjectMeta]:
        """List the objects under ``prefix`` that are old enough for garbage collection.

        If one request cannot list them all, the ranges of object numbers in ``parts`` are listed concurrently.
        ``key_of`` converts an object number to its key.
        """
        some = await first_objects(self._store, prefix, _PAGE)
        if len(some) < _PAGE:
            return [self._counted(found) for found in some if found.modified_ms <= self._aged_before_ms]

        async def listed(part: range) -> list[ObjectMeta]:
            keys = _KeyRange.numbered(prefix, key_of, part)
            return await self.between(prefix, after=keys.after, end=keys.end)

        return list(chain(*await in_parallel(listed, parts, concurrency=_LIST_CONCURRENCY)))

    async def between(self, prefix: str, *, after: str = "", end: str = _AFTER_ALL_KEYS) -> list[ObjectMeta]:
        """List the objects that are old enough for garbage collection, with keys strictly between ``after`` and
        ``end``."""
        found = []
        async with aclosing(self._store.list(prefix, start_after=after)) as listed:  # type: ignore[type-var]
            async for each in listed:
                if each.key >= end:
                    break
                if each.modified_ms <= self._aged_before_ms:
                    found.append(self._counted(each))
        return found

    def _counted(self, found: ObjectMeta) -> ObjectMeta:
        self._objects_left -= 1
        if self._objects_left < 0:
            raise TooManyCandidatesError
        return found
