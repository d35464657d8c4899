"""Drives one coordinator state machine (the *core*): loads its state, performs its effects and runs its timers.

``group_coordinators`` and ``transaction_coordinators`` add the behaviour specific to each kind of coordinator.

Everything runs on the leader's event loop, and the core's ``handle`` is synchronous. ``run`` continues for as long as
this leader leads the partition. An unexpected error stops the coordinator and the whole leader.

- Requests are handled in arrival order. They are queued while too many appended bytes are not yet durable, or while the
  leader's buffers are full.
- Requests are also queued while the coordinator loads, because rejected clients keep retrying, and ten thousand of them
  would slow the loading down. If loading takes longer than ``LOAD_S_MAX``, requests are rejected until it finishes.
- A failed append means that this leader has lost the partition. The coordinator is discarded, along with any state that
  it has not yet revealed, and waiting clients are told to find the new coordinator.
"""

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from itertools import count
from typing import Any, Protocol

from raylog.coordination.effects import (
    Append,
    Appended,
    CancelTimer,
    Effect,
    KeyValue,
    Reply,
    SetTimer,
    TimerFired,
    TimerKey,
    TrimLog,
)
from raylog.coordination.settings import LogSettings
from raylog.coordination.state_log import LogSize, Replay
from raylog.leader.coordinators.internal_log import InternalLog
from raylog.leader.coordinators.timers import Timers
from raylog.leader.metrics import LeaderMetrics
from raylog.leader.peers import Peers
from raylog.leader.sources import Sources
from raylog.leader.tasks import Tasks
from raylog.model.controller_calls import ControllerClient
from raylog.model.errors import (
    CorruptError,
    FencedError,
    NewerFormatError,
    RaylogError,
    RetryError,
    StaleRouteError,
    reading,
)
from raylog.model.ids import TopicPartition
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.protocol.batches.batch import headers
from raylog.protocol.batches.records import encode_pairs, read_pairs
from raylog.protocol.transport.turns import SHARED_TURN_S
from raylog.storage.stores.object_store import ObjectStore

APPEND_BYTES_MAX = 4 * 1024 * 1024
"""Requests are queued while more than this many appended bytes are not yet durable."""
LOAD_READ_BYTES = 16 * 1024 * 1024
"""Nearly every log fits into one read, in which it shares its GETs with the other coordinators that are loading."""
LOAD_RECORDS = 500
"""While loading, yield to the event loop after this many records (or after each batch, if batches are larger)."""
LOAD_S_MAX = 5.0
RETRY_S = 1.0
TRIM_EVERY_S = 10.0
"""Coordinators trim their logs together at this interval, because a trim needs a slot of its own."""

MakeEvent = Callable[[asyncio.Future[Any]], Any]
"""Builds a request event for a coordinator's state machine, given the future that will receive the response."""


class Core[S: LogSettings](Protocol):
    """A coordinator's pure state machine. See ``raylog.coordination``."""

    def configure(self, settings: S) -> None: ...
    def replay(self, key: bytes, value: bytes | None) -> None: ...
    def loaded(self, now_ms: int, size: LogSize) -> list[Effect]: ...
    def handle(self, event: Any, now_ms: int) -> list[Effect]: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinatorContext:
    """The dependencies that all coordinators of a leader share."""

    log: InternalLog
    store: ObjectStore
    peers: Peers
    sources: Sources
    controller: ControllerClient
    clock: Clock
    rng: Random
    metrics: LeaderMetrics
    logger: RoleLogger


class CoordinatorRuntime[S: LogSettings, C: Core[Any]](ABC):
    topic: str
    """The internal topic that stores the coordinator's state."""
    core_type: Callable[[S], C]

    def __init__(self, context: CoordinatorContext, partition: TopicPartition, settings: S) -> None:
        self._context = context
        self._partition = partition
        self._name = f"{self.topic}-{partition.partition}"
        self._log = context.log
        self._settings = settings
        self._clock = context.clock
        self.core: C | None = None
        """The state machine, or None while it is loading and after it has stopped."""
        self._is_loaded = False
        self._is_load_overdue = False
        """Whether loading has exceeded ``LOAD_S_MAX``, so that requests are rejected instead of queued."""
        self._timers: Timers[TimerKey] = Timers(context.clock, lambda key: self._handle(TimerFired(key)))
        self._pending: dict[asyncio.Future[Any], None] = {}
        """The response futures of pending requests. The dict serves as an ordered set."""
        self._queue: deque[tuple[MakeEvent, asyncio.Future[Any]]] = deque()
        """Requests that are queued during loading or backpressure."""
        self._is_retry_scheduled = False
        self._appends: deque[tuple[int, int, asyncio.Future[int]]] = deque()
        """Appends in flight: the core's reference number, the size in bytes, and a future for the base offset."""
        self._append_bytes = 0
        self._tasks = Tasks(self.close)
        self._expiry: asyncio.Task[None] | None = None
        self._closed = asyncio.Event()
        self._failure: BaseException | None = None
        """The error that stopped the coordinator, or None if this leader merely stopped leading the partition."""

    async def _prepare(self) -> None:  # noqa: B027 (optional)
        """Give the coordinator's newly loaded state machine any information that it needs before it handles
        requests."""

    def _start_own_tasks(self) -> None:  # noqa: B027 (optional)
        """Begin the background tasks that only this kind of coordinator has."""

    @abstractmethod
    def _expiry_check(self) -> tuple[object, int]:
        """Return the event that expires idle state, and the interval at which to send it, in milliseconds."""

    async def _check_expiry(self) -> None:
        event, interval_ms = self._expiry_check()
        while True:
            await self._clock.sleep(interval_ms / 1000)
            self._handle(event)

    @abstractmethod
    async def _perform(self, effect: Effect) -> None:
        """Perform an action that the coordinator's state machine requested, and pass the result back to it as an event.

        The base class handles common actions such as appends and timers. Subclasses implement this method for their own
        actions, such as writing transaction markers. An action may take as long as it needs.
        """

    def configure(self, settings: S) -> None:
        """Apply new settings. Running timers keep their deadlines, but a new interval of expiry checks applies
        immediately, because a restarted leader loads its coordinators before it has the cluster's settings."""
        before, self._settings = self._expiry_check()[1], settings
        if self._expiry is not None and self._expiry_check()[1] != before and not self._closed.is_set():
            self._expiry.cancel()
            self._expiry = self._tasks.begin(self._check_expiry())
        if self.core is not None:
            self.core.configure(settings)

    def ask(self, make_event: MakeEvent) -> asyncio.Future[Any]:
        """Submit a request to the coordinator, and return a future for its response.

        ``make_event`` receives that future and builds the event for the state machine. Either this call or the future
        raises RetryError if loading takes too long, and StaleRouteError if the coordinator has stopped.
        """
        if self._closed.is_set():
            raise self._not_led()
        if self._is_load_overdue:
            raise self._not_loaded()
        response: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._pending[response] = None
        if self._queue or not self._has_room:
            self._queue.append((make_event, response))
        else:
            self._handle(make_event(response))
        return response

    def tell(self, event: object) -> bool:
        """Pass an event to the coordinator immediately, and return whether it was handled and its records appended.

        The event is never queued: during loading or backpressure, it is dropped and the result is False.
        """
        if self._queue or not self._has_room:
            return False
        self._handle(event)
        return not self._closed.is_set()

    def retry(self) -> None:
        """Pass requests that were queued during loading or backpressure to the coordinator, until backpressure applies
        again or the queue is empty. A long queue takes turns with the leader's other work."""
        if not self._queue or self._is_retry_scheduled:
            return
        until_s = self._clock.monotonic() + SHARED_TURN_S
        while self._queue and self._has_room:
            if self._clock.monotonic() > until_s:
                self._is_retry_scheduled = True
                asyncio.get_running_loop().call_soon(self._continue_retry)
                return
            make_event, response = self._queue.popleft()
            if response.done():
                self._pending.pop(response, None)
            else:
                self._handle(make_event(response))

    def _continue_retry(self) -> None:
        self._is_retry_scheduled = False
        self.retry()

    @property
    def _has_room(self) -> bool:
        return self._is_loaded and self._append_bytes <= APPEND_BYTES_MAX and self._log.has_room

    def close(self, error: BaseException | None = None) -> None:
        """Stop the coordinator and fail its pending requests with StaleRouteError. Idempotent."""
        if self._closed.is_set():
            return
        self._closed.set()
        self._failure = None if isinstance(error, StaleRouteError | FencedError) else error
        self.core = None
        self._tasks.cancel()
        self._reject_all(self._not_led())

    def _reject_all(self, error: RaylogError) -> None:
        self._queue.clear()
        pending, self._pending = self._pending, {}
        for response in pending:
            if not response.done():
                response.set_exception(error)
                # Mark the exception as retrieved, since the client may have disconnected.
                response.exception()

    async def run(self) -> None:
        """Load the coordinator's state from its partition, then serve requests until ``close`` is called. Raises any
        fatal error that stops the coordinator, such as a broken invariant or an unreadable partition."""
        self._tasks.begin(self._load_and_serve())
        try:
            await self._closed.wait()
        finally:
            self.close()
            await self._tasks.end()
        if self._failure is not None:
            raise self._failure

    async def _load_and_serve(self) -> None:
        load_timeout = self._tasks.begin(self._time_out_loading())
        await self._load()
        load_timeout.cancel()
        self._is_loaded, self._is_load_overdue = True, False
        self._tasks.begin(self._timers.run())
        self.retry()
        self._start_own_tasks()
        self._expiry = self._tasks.begin(self._check_expiry())

    # Loading

    async def _load(self) -> None:
        for failures in count(1):
            try:
                replay = await self._read_log()
                break
            except RetryError as error:
                if failures == 3:
                    self._context.logger.warning(
                        "cannot load a coordinator, retrying", extra=fields(partition=self._name, error=error)
                    )
                await self._clock.sleep(RETRY_S)
        core = self.core_type(self._settings)
        await self._replay(core, replay.records)
        core.configure(self._settings)  # the settings may have changed during the replay
        self.core = core
        self._run_effects(core.loaded(self._clock.wall_ms(), replay.size))
        await self._prepare()

    async def _time_out_loading(self) -> None:
        await self._clock.sleep(LOAD_S_MAX)
        self._is_load_overdue = True
        self._reject_all(self._not_loaded())

    async def _read_log(self) -> Replay:
        replay = Replay()
        offset, end = self._log.bounds_internal(self._partition)
        since_pause = 0
        while offset < end:
            batches = await self._log.read_internal(self._partition, offset, LOAD_READ_BYTES)
            read_to = offset
            for header in headers(batches):
                if header.last_offset >= offset and not header.control:
                    for at, key, value in read_pairs(batches, header):
                        if at >= offset and key is not None:
                            replay.add(at, key, value)
                    since_pause += header.record_count
                read_to = max(read_to, header.last_offset + 1)
                if since_pause >= LOAD_RECORDS:
                    await self._clock.sleep(0)
                    since_pause = 0
            assert read_to > offset, f"offset {offset} of {self._name} is below the end {end}, but has no batch"
            offset = read_to
        return replay

    async def _replay(self, core: C, records: Mapping[int, KeyValue]) -> None:
        for number, (offset, record) in enumerate(records.items(), 1):
            try:
                core.replay(*record)
            except CorruptError as error:
                self._skip_record(offset, error)
            if number % LOAD_RECORDS == 0:
                await self._clock.sleep(0)

    def _skip_record(self, offset: int, error: CorruptError) -> None:
        """Log an error for a record that the coordinator cannot decode while loading, so that loading can continue.

        If a newer Raylog wrote the record, NewerFormatError is raised instead, since skipping it would silently lose
        state.
        """
        if isinstance(error, NewerFormatError):
            with reading(f"The record at offset {offset} of {self._name}"):
                raise error
        # The batch's checksum is valid, so this is not corruption: something other than a coordinator wrote the record.
        self._context.logger.error(
            "ignoring a record that was not written by a coordinator",
            extra=fields(partition=self._name, offset=offset, error=error),
        )

    # Events and effects

    def _handle(self, event: object) -> None:
        core = self.core
        if core is None:
            return
        try:
            self._run_effects(core.handle(event, self._clock.wall_ms()))
        except Exception as error:  # noqa: BLE001 (``run`` re-raises it, which stops the leader)
            self.close(error)

    def _run_effects(self, effects: list[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Reply):
                token = effect.token
                if isinstance(token, asyncio.Future):
                    self._pending.pop(token, None)
                    if not token.done():
                        token.set_result(effect.answer)
            elif isinstance(effect, SetTimer):
                self._timers.set(effect.key, effect.delay_ms)
            elif isinstance(effect, Append):
                self._append(effect)
            elif isinstance(effect, CancelTimer):
                self._timers.cancel(effect.key)
            elif isinstance(effect, TrimLog):
                self._tasks.begin(self._trim(effect.before_offset))
            else:
                self._tasks.begin(self._perform(effect))

    def _append(self, append: Append) -> None:
        batch = encode_pairs(append.records, self._clock.wall_ms())
        durable = self._log.append_internal(self._partition, batch)
        self._appends.append((append.ref, len(batch), durable))
        self._append_bytes += len(batch)
        durable.add_done_callback(self._appended)

    def _appended(self, _: asyncio.Future[int]) -> None:
        """Tell the state machine which of its appends have become durable, in order, and retry queued requests. If an
        append has failed, stop the coordinator instead. Called whenever an append finishes."""
        while self._appends and self._appends[0][2].done():
            ref, size_bytes, durable = self._appends.popleft()
            self._append_bytes -= size_bytes
            if durable.cancelled() or durable.exception() is not None:
                self.close(None if durable.cancelled() else durable.exception())
                continue
            self._handle(Appended(ref, durable.result()))
        self.retry()

    async def _trim(self, before_offset: int) -> None:
        await self._clock.sleep(TRIM_EVERY_S - self._clock.monotonic() % TRIM_EVERY_S)
        while True:
            try:
                return await self._log.delete_records_internal(self._partition, before_offset)
            except RetryError:
                await self._clock.sleep(RETRY_S)

    def _not_loaded(self) -> RetryError:
        return RetryError(f"The coordinator of {self._name} is loading.")

    def _not_led(self) -> StaleRouteError:
        return StaleRouteError(f"This leader does not lead {self._name}.")
