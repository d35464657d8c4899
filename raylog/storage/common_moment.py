"""The protocol by which all leader processes agree on a consistent snapshot, communicating only through the bucket.

Leaders with a file or zones WAL flush independently, so their logs do not normally end at the same point in time.

1. The requester writes ``moment/asked``, which every leader polls for.
2. The snapshot time is ``NOTICE_S`` after that object's modification time, on the controller's clock. Each leader ends
   a slot just before then, and exposes nothing from later slots until the time has certainly passed
   (``raylog.leader.moments``).
3. Once that slot is durable, the leader writes a response with the slot's number and the end of the metadata log at the
   snapshot time.

Up to these slots, the logs contain everything acknowledged before the snapshot time and nothing sent after it. The
snapshot is valid only if leaders that do not respond have written nothing since the request. Clock skew can make a
leader miss the snapshot, but cannot make it inconsistent.
"""

import contextlib
import json
from collections.abc import Callable, Collection, Mapping
from typing import Final, NamedTuple

from raylog.model.errors import NotFoundError, RaylogError
from raylog.model.ids import LeaderId
from raylog.model.runtime.clock import Clock
from raylog.storage.in_parallel import in_parallel
from raylog.storage.keys import MOMENT_ASKED_KEY, MOMENT_PREFIX, number_of, numbered
from raylog.storage.stores.object_store import ObjectMeta, ObjectStore, Priority

REQUEST_POLL_S: Final = 4
NOTICE_S: Final = REQUEST_POLL_S + 2
"""The time from a snapshot request to the snapshot: the leaders' polling interval, plus one second for S3's coarse
timestamps and one for the controller's clock."""
PATIENCE_S: Final = 12
"""How long the requester waits for responses. A leader that does not know this protocol still flushes within that time,
at its usual interval."""
_POLL_S: Final = 0.25
_READ_CONCURRENCY: Final = 16
_RESPONSES_PREFIX: Final = f"{MOMENT_PREFIX}kept/"


class SnapshotResponse(NamedTuple):
    """A leader's confirmation that it has flushed for the snapshot requested at ``asked_ms``.

    ``slot`` and ``metadata_slot`` are the last slots before the snapshot time, in the leader's log and the metadata
    log. They are None if the leader missed that time.
    """

    asked_ms: int
    slot: int | None = None
    metadata_slot: int | None = None


class SnapshotResponses(NamedTuple):
    request: ObjectMeta
    responses: Mapping[LeaderId, SnapshotResponse]
    until_ms: int
    """When the wait for responses ended, by the store's clock."""


async def put_snapshot_response(store: ObjectStore, leader_id: LeaderId, response: SnapshotResponse) -> None:
    """Write to the bucket a leader's confirmation that it has flushed for a snapshot. Raises the store's errors."""
    body = json.dumps(response._asdict()).encode()
    await store.put(numbered(_RESPONSES_PREFIX, leader_id), [body], priority=Priority.LEADERSHIP)


async def request_snapshot(
    store: ObjectStore, is_enough: Callable[[Collection[LeaderId]], bool], clock: Clock
) -> SnapshotResponses:
    """Ask all leaders, through the bucket, to flush for a consistent snapshot, and return their responses.

    The wait ends on a timeout, or when ``is_enough`` returns True for the ids of the leaders that have responded. The
    request and the responses are then deleted from the bucket. Raises the store's errors.
    """
    await _wait_for_others(store, clock)
    found: dict[str, ObjectMeta] = {}
    read: dict[ObjectMeta, SnapshotResponse] = {}

    async def read_one(listed: ObjectMeta) -> None:
        with contextlib.suppress(NotFoundError, ValueError, TypeError):  # ignore a deleted or invalid response
            read[listed] = SnapshotResponse(**json.loads(await store.get(listed.key)))

    try:
        while True:
            if not found:  # on the first pass, or after a concurrent requester has deleted the request
                await store.put(MOMENT_ASKED_KEY, [b"\n"])
                until_s = clock.monotonic() + PATIENCE_S
            await clock.sleep(_POLL_S)
            found = {one.key: one async for one in store.list(MOMENT_PREFIX)}
            try:
                request = await store.head(MOMENT_ASKED_KEY)  # HEAD, as leaders use: listed times may be finer
            except NotFoundError:
                found = {}
                continue
            new = [one for one in found.values() if one.key.startswith(_RESPONSES_PREFIX) and one not in read]
            await in_parallel(read_one, new, concurrency=_READ_CONCURRENCY)
            responses = {
                LeaderId(number_of(listed.key)): response
                for listed, response in read.items()
                if response.asked_ms == request.modified_ms
            }
            if is_enough(responses):
                return SnapshotResponses(request, responses, max(one.modified_ms for one in found.values()))
            if clock.monotonic() >= until_s:
                return SnapshotResponses(request, responses, request.modified_ms + 1000 * PATIENCE_S)
    finally:
        with contextlib.suppress(RaylogError):  # leftover objects are harmless
            await store.delete([*found] or [MOMENT_ASKED_KEY])


async def _wait_for_others(store: ObjectStore, clock: Clock) -> None:
    """Wait until any other snapshot request in the bucket has been deleted or has expired, for at most ``PATIENCE_S``.
    Leader processes handle one such request at a time."""
    with contextlib.suppress(NotFoundError):
        for _ in range(int(PATIENCE_S / _POLL_S)):
            if clock.wall_ms() - (await store.head(MOMENT_ASKED_KEY)).modified_ms > 1000 * PATIENCE_S:
                return
            await clock.sleep(_POLL_S)
