"""Tells the controller when a process gets no responses from the bucket. The controller might not notice otherwise,
because the outage may affect only that process's node."""

import contextlib
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from raylog.model.controller_calls import ControllerClient
from raylog.model.errors import NotFoundError, RaylogError, RetryError
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.patience import PatientTimeout
from raylog.storage.stores.object_store import ObjectStore

if TYPE_CHECKING:
    from raylog.storage.stores.retrying_store import RetryingStore

_SILENT_S: Final = 3.0
"""The bucket is reported after this long without a response. Individual requests occasionally take as long, so a report
only prompts the controller to check."""
_POLL_INTERVAL_S: Final = 1.0
_PROBE_TIMEOUT_S: Final = 1.5
_NO_KEY: Final = "is-there-a-bucket"


async def is_responsive(store: ObjectStore) -> bool:
    """Return whether the bucket responds promptly to this process. A stall of its event loop does not count."""
    try:
        async with PatientTimeout(_PROBE_TIMEOUT_S):
            await store.head(_NO_KEY)
    except NotFoundError:
        return True
    except TimeoutError, RaylogError:
        return False
    return True


async def has_lost_bucket(store: RetryingStore) -> bool:
    """Return whether the bucket does not respond to this process. This makes no request while others succeed."""
    return (store.was_unanswered or store.silent_s > _POLL_INTERVAL_S) and not await is_responsive(store)


async def report_silence(
    store: RetryingStore,
    controller: ControllerClient,
    node: str,
    clock: Clock,
    report_wal: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Report to the controller whenever the bucket is unresponsive. A leader's ``report_wal`` does the same for its
    WAL. Runs until cancelled."""
    while True:
        await clock.sleep(_POLL_INTERVAL_S)
        if store.silent_s > _SILENT_S:
            with contextlib.suppress(RetryError):
                await controller.report_silent_bucket(node)
        if report_wal is not None:
            await report_wal()
