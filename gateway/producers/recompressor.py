"""Runs the work on batches that is too slow for the event loop in threads. It converts those whose codec differs from
their topic's ``compression.type``, or whose framing consumers cannot read, and validates large ones.

- Validations and conversions have separate threads, so a slow codec delays no batch that keeps its own.
- A batch that turns out to expand very far starts again in a thread for such batches. Compression bombs thus delay
  only one another, and only one of them at a time occupies memory.
- A batch keeps its position in the order of its connection and partition while it waits (``sender``).
- Each connection's batches are processed in arrival order, in *steps* of about a megabyte. Connections take turns.
- A connection is not read while it has a backlog, so a slow codec does not use up the memory for other clients'
  requests.
- A copy can be thousands of times larger than the batch that the client sent. So the copies for each leader process
  have a memory budget, and each is sent and freed without waiting for the rest of its request. A copy waits only for
  earlier batches, which are already converted, so a full budget always drains.
"""

import asyncio
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Sequence
from dataclasses import replace
from enum import Enum, auto
from functools import partial
from itertools import islice, takewhile
from typing import Final, NamedTuple

from kio.schema.errors import ErrorCode

from raylog.gateway.leaders.budget import Budget
from raylog.gateway.leaders.router import Router
from raylog.gateway.metrics import GatewayMetrics
from raylog.gateway.producers.delivery import Batch
from raylog.gateway.producers.produce_path import ProducePaths
from raylog.gateway.producers.topic_targets import TopicTarget
from raylog.model.ids import LeaderId
from raylog.model.limits.gateway import GatewayLimits
from raylog.model.runtime.buffers import Buffer
from raylog.model.runtime.clock import Clock
from raylog.model.runtime.tasks import start_background, wait_for_cancelled
from raylog.model.runtime.unexpected import report
from raylog.protocol.batches.batch import BatchHeader
from raylog.protocol.batches.batch_checks import RecordsError, RecordsExpansionError, Validated, validate_records
from raylog.protocol.batches.recompression import CODECS, Target, recompress
from raylog.protocol.batches.records import MAX_UNCOMPRESSED_BYTES
from raylog.protocol.produce_results import failure

_STEP_BYTES: Final = 1 << 20
"""A step ends with the batch that takes its uncompressed size above this."""
_STEP_BATCHES_MAX: Final = 128
_BACKLOG_BYTES_MAX: Final = 2 * _STEP_BYTES
_ORDINARY_BYTES_MAX: Final = 8 << 20
"""The uncompressed size above which a batch belongs to ``_Lane.OVERSIZED``."""


class _Lane(Enum):
    """A kind of work that has its own threads."""

    VALIDATION = auto()
    CONVERSION = auto()
    OVERSIZED = auto()


class _Job(NamedTuple):
    records: Buffer
    header: BatchHeader
    target: Target
    copies: Budget
    needs_summary: bool
    converts: bool
    is_oversized: bool

    @property
    def lane(self) -> _Lane:
        if self.is_oversized:
            return _Lane.OVERSIZED
        return _Lane.CONVERSION if self.converts else _Lane.VALIDATION


class _Refusal(NamedTuple):
    """Stands in for an exception, whose traceback would keep the decompressed records in memory."""

    code: ErrorCode
    message: str


class Recompressor:
    """The threads and memory budgets that a gateway's connections share."""

    def __init__(
        self, router: Router, paths: ProducePaths, limits: GatewayLimits, metrics: GatewayMetrics, clock: Clock
    ) -> None:
        self.threads = {
            lane: asyncio.Semaphore(limits.recompression_threads if lane is _Lane.CONVERSION else 1) for lane in _Lane
        }
        self.tasks: set[asyncio.Task[None]] = set()
        self._router = router
        self._paths = paths
        self._limits = limits
        self._clock = clock
        self._received_bytes = metrics.recompression_bytes.labels("before")
        self._made_bytes = metrics.recompression_bytes.labels("after")
        self._copies: dict[LeaderId | None, Budget] = defaultdict(partial(Budget, limits.leader_bytes_max))
        self._copies[None] = Budget(limits.linked_bytes_max)  # a slow source cluster must not delay other topics

    def job(self, batch: Batch, header: BatchHeader, topic: TopicTarget, *, converts: bool) -> _Job:
        settings = topic.settings
        target = Target(
            codec=CODECS.get(settings.compression_type, header.codec),
            level=settings.compression_level,
            batch_bytes_max=min(settings.max_message_bytes, self._limits.request_bytes_max),
            plain_bytes_max=self._limits.recompression_bytes_max,
            keeps_times=not settings.log_append_time,
        )
        copies = self._copies[None if topic.is_linked else batch.leader_id]
        is_oversized = header.size_bytes > _ORDINARY_BYTES_MAX
        return _Job(batch.records, header, target, copies, topic.needs_summary, converts, is_oversized)

    def replace_records(self, batch: Batch, received: BatchHeader, copy: Validated) -> None:
        """Give a batch its converted records, and decide whether they go through the bucket."""
        assert batch.route is not None
        if copy.header.codec != received.codec:
            self._received_bytes.inc(len(batch.records))
            self._made_bytes.inc(len(copy.records))
        batch.records = copy.records
        route = self._router.topic_by_id(batch.route.topic_id)
        error, leader_id = self._router.leader_of(route, batch.index)
        if route is not None and not error and self._router.is_in_other_zone(leader_id):
            batch.leader_id = leader_id
            self._paths.assign(route, [(batch, copy.header)], self._clock.wall_ms())

    async def close(self) -> None:
        for task in self.tasks:
            task.cancel()
        await wait_for_cancelled(self.tasks)


class RecompressionQueue:
    """One connection's batches that wait for a thread.

    ``on_step`` gets the batches of each finished step. Each has either new records or, as its result, an error.
    """

    def __init__(self, shared: Recompressor, on_step: Callable[[list[Batch]], None]) -> None:
        self.backlog = Budget(_BACKLOG_BYTES_MAX)
        self._shared = shared
        self._on_step = on_step
        self._jobs: OrderedDict[Batch, _Job] = OrderedDict()
        self._is_running = False

    def add(self, batch: Batch, header: BatchHeader, topic: TopicTarget, *, converts: bool) -> None:
        """Queue a batch to be validated. With ``converts``, it is compressed again."""
        self._jobs[batch] = self._shared.job(batch, header, topic, converts=converts)
        self.backlog.take(header.size_bytes)
        batch.awaits_codec, batch.on_outcome = True, self._remove
        if not self._is_running:
            self._is_running = True
            task = start_background(self._run())
            self._shared.tasks.add(task)
            task.add_done_callback(self._shared.tasks.discard)

    def _remove(self, batch: Batch) -> None:
        batch.awaits_codec, batch.on_outcome = False, None
        # Returning the bytes can make the connection read a request, which must not interrupt the sender.
        asyncio.get_running_loop().call_soon(self.backlog.give_back, self._jobs.pop(batch).header.size_bytes)

    async def _run(self) -> None:
        try:
            while self._jobs:
                first = next(iter(self._jobs.values()))
                copies, lane = first.copies, first.lane
                del first  # its batch may fail during the wait, which must free the request
                if copies.is_over:
                    has_room = asyncio.Event()
                    copies.when_below(has_room.set)
                    await has_room.wait()
                async with self._shared.threads[lane]:
                    await self._step(lane)
        finally:
            self._is_running = False

    async def _step(self, lane: _Lane) -> None:
        first = islice(self._jobs.items(), _STEP_BATCHES_MAX)
        jobs = dict(takewhile(lambda item: item[1].lane is lane and not item[1].copies.is_over, first))
        if not jobs:
            return
        outcomes = await asyncio.to_thread(_convert, list(jobs.values()))
        finished = []
        for (batch, job), outcome in zip(jobs.items(), outcomes, strict=False):
            if not batch.awaits_codec:
                continue  # it has failed meanwhile
            if isinstance(outcome, _Job):
                self._jobs[batch] = outcome
                continue
            self._remove(batch)
            finished.append(batch)
            if isinstance(outcome, _Refusal):
                batch.result = failure(outcome.code, outcome.message)
            else:
                batch.summary = outcome.scan.summary if job.needs_summary else None
                job.copies.take(len(outcome.records))
                batch.on_outcome = partial(_free_copy, job.copies, len(outcome.records))
                self._shared.replace_records(batch, job.header, outcome)
        self._on_step(finished)


def _free_copy(copies: Budget, size_bytes: int, batch: Batch) -> None:
    batch.records = b""
    copies.give_back(size_bytes)


def _outcome(job: _Job) -> Validated | _Job:
    """Return the finished batch, or the job that replaces this one in another lane. Raises RecordsError."""
    target = job.target
    limit_bytes = target.plain_bytes_max if job.converts else MAX_UNCOMPRESSED_BYTES
    bytes_max = limit_bytes if job.is_oversized else min(limit_bytes, _ORDINARY_BYTES_MAX)
    try:
        if job.converts:
            return recompress(job.records, job.header, replace(target, plain_bytes_max=bytes_max))
        valid = validate_records(job.records, job.header, keeps_times=target.keeps_times, plain_bytes_max=bytes_max)
    except RecordsExpansionError:
        if bytes_max == limit_bytes:
            raise
        return job._replace(is_oversized=True)
    return job._replace(converts=True) if valid.needs_framing else valid


def _convert(jobs: Sequence[_Job]) -> list[Validated | _Job | _Refusal]:
    """Run the first jobs, as many as make one step. A refusal ends the step, because its cost is unknown. So does a
    change of lane, because no later batch may finish first."""
    outcomes: list[Validated | _Job | _Refusal] = []
    plain_bytes = 0
    try:
        for job in jobs:
            outcomes.append(outcome := _outcome(job))
            if isinstance(outcome, _Job):
                break
            plain_bytes += max(outcome.scan.plain_bytes, job.header.size_bytes)
            if plain_bytes > _STEP_BYTES:
                break
    except RecordsError as error:
        outcomes.append(_Refusal(error.error_code, str(error)))
    except Exception as error:  # noqa: BLE001  (a codec's failure must affect only its own batch)
        report("a batch could not be validated or converted", error)
        outcomes.append(_Refusal(ErrorCode.unknown_server_error, "The batch could not be validated or converted."))
    return outcomes
