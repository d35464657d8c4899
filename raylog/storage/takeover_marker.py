"""The marker object that a standby controller renews while it replaces the controller on Ray's head.

A head that is cut off may still reach the bucket, and Ray restarts its fenced roles. These wait while the marker keeps
changing, so that they do not fence the standby and its leaders in turn. The marker only prevents such duels. If it is
lost, late or wrong, the fenced logs still protect every record.
"""

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import asdict, dataclass
from typing import Final

from raylog.model.errors import NotFoundError, RetryError
from raylog.model.runtime.clock import Clock
from raylog.storage.keys import TAKEOVER_KEY
from raylog.storage.stores.object_store import ObjectStore, Priority

RENEWAL_S: Final = 1.0
STALE_S: Final = 8.0
"""A marker that has not changed for this long was left behind. Readers measure this with their own clocks."""
_POLL_S: Final = 0.25


@dataclass(frozen=True, slots=True, kw_only=True)
class TakeoverMarker:
    deployment_id: str
    """Only the roles of this deployment wait."""
    node: str
    """The standby controller's node."""
    since_ms: int
    """When the standby took over, by its own clock."""
    renewals: int = 0

    def encode(self) -> bytes:
        return json.dumps(asdict(self), sort_keys=True).encode()

    @classmethod
    def decode(cls, data: bytes) -> TakeoverMarker | None:
        """Return None if the data is damaged."""
        with suppress(ValueError, KeyError, TypeError, OverflowError):
            values = json.loads(data)
            return cls(
                deployment_id=str(values["deployment_id"]),
                node=str(values["node"]),
                since_ms=int(values["since_ms"]),
                renewals=int(values["renewals"]),
            )
        return None


async def read_marker(store: ObjectStore) -> TakeoverMarker | None:
    """Return the marker of any deployment, or None if there is none. Raises RetryError."""
    try:
        return TakeoverMarker.decode(bytes(await store.get(TAKEOVER_KEY, priority=Priority.WAL)))
    except NotFoundError:
        return None


async def write_marker(store: ObjectStore, marker: TakeoverMarker) -> None:
    """Raises RetryError."""
    await store.put(TAKEOVER_KEY, [marker.encode()], priority=Priority.WAL)


async def delete_marker(store: ObjectStore) -> None:
    """Try once, because a marker that stays behind only delays a role's start."""
    with suppress(RetryError):
        await store.delete([TAKEOVER_KEY])


async def wait_for_hand_back(
    store: ObjectStore, deployment_id: str, clock: Clock, on_wait: Callable[[], Awaitable[None]] | None = None
) -> None:
    """Return once no standby controller of this deployment is active. A stale marker is deleted. ``on_wait`` is called
    when the marker is first found."""
    last, changed_s = None, clock.monotonic()
    while True:
        asked_s = clock.monotonic()
        try:
            marker = await read_marker(store)
        except RetryError:
            last = None  # the standby may be unable to renew it
        else:
            if marker is None or marker.deployment_id != deployment_id:
                return
            if marker != last or clock.monotonic() - asked_s > STALE_S / 2:
                last, changed_s = marker, clock.monotonic()
            elif asked_s - changed_s >= STALE_S:
                return await delete_marker(store)
            if on_wait is not None:
                await on_wait()
                on_wait = None
        await clock.sleep(_POLL_S)
