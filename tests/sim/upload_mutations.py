"""Guards of the produce path through the bucket (docs/internals/zones.md), as in ``tests.sim.mutations``."""

import contextlib
from collections.abc import Iterator
from dataclasses import replace
from typing import Any
from unittest.mock import patch

from raylog.deletion import collector
from raylog.deletion.rules import Reason, plan_sweep
from raylog.gateway.uploads.writer import UploadWriter, encode_sorted
from raylog.leader.flush.slot_draft import PartitionRuns
from raylog.leader.flush.write_buffer import WriteBuffer
from raylog.model.errors import RetryError
from raylog.model.runtime.tasks import start_background
from raylog.partition.outcomes import PlacedBatch
from raylog.storage.key_set import KeySet
from raylog.storage.keys import UPLOADS_PREFIX, upload_key
from raylog.storage.slot_format import WRITER_ID_BYTES
from raylog.storage.store_clock import StoreClock
from raylog.storage.stores.object_store import Priority
from raylog.storage.upload import upload_number
from tests.sim.detection.anomalies import (
    UNREADABLE,
)
from tests.sim.detection.mutation import mutation
from tests.sim.mutations import young_ones_are_listed


@mutation(anomaly=UNREADABLE, directed="zones")
def references_follow_their_upload() -> Iterator[None]:
    """A gateway sends references before their upload has completed, to save a round trip."""

    puts = []

    async def put(self: UploadWriter, number: int, content: Any) -> None:
        while True:
            with contextlib.suppress(RetryError):
                await self._store.put_if_absent(upload_key(number), content, priority=Priority.WAL)
                return
            await self._clock.sleep(1.0)

    async def write(self: UploadWriter, batches: Any) -> Any:
        await self.store_clock.wait()
        number = upload_number(self.store_clock.earliest_ms(), self._rng)
        content, locations = encode_sorted(number, bytes(WRITER_ID_BYTES), batches)
        puts.append(start_background(put(self, number, content)))
        return locations

    with patch.object(UploadWriter, "write", write):
        yield


@mutation(anomaly=UNREADABLE, directed="zones")
def rows_lie_together_in_their_upload() -> Iterator[None]:
    """A row that references an upload is extended by the next uploaded batch, wherever that batch is stored."""
    right = PartitionRuns.add

    def add(self: PartitionRuns, batch: PlacedBatch, *args: Any, is_spilled: bool) -> None:
        run = self.runs[-1] if self.runs else None
        if run is not None and batch.upload and run.upload:
            batch = replace(batch, upload=run.upload, position=run.position + run.size_bytes)
        right(self, batch, *args, is_spilled=is_spilled)

    with patch.object(PartitionRuns, "add", add):
        yield


@mutation(anomaly=UNREADABLE, directed="old_uploads")
def uploads_that_rows_name_are_kept() -> Iterator[None]:
    """The garbage collector deletes old uploads even if a log references them."""
    right = collector.mark_leader_log

    async def mark_log(*args: Any, **values: Any) -> Any:
        marked = await right(*args, **values)
        needed = KeySet.of(key for key in marked.mark.references if not key.startswith(UPLOADS_PREFIX))
        return replace(marked, mark=replace(marked.mark, references=needed))

    with patch.object(collector, "mark_leader_log", mark_log):
        yield


@mutation(anomaly=f"{UNREADABLE}|accepted a reference to .* which was deleted", directed="late_references")
def young_uploads_are_kept() -> Iterator[None]:
    """An unreferenced upload is deleted immediately, although a reference to it may be in flight."""

    def plan(listing: Any, marks: Any, *, now_ms: int, grace_ms: int) -> Any:
        without_grace = plan_sweep(listing, marks, now_ms=now_ms, grace_ms=-2_000)
        uploads = [doomed for doomed in without_grace if doomed.reason is Reason.UNREFERENCED_UPLOAD]
        others = plan_sweep(listing, marks, now_ms=now_ms, grace_ms=grace_ms)
        return [doomed for doomed in others if doomed.reason is not Reason.UNREFERENCED_UPLOAD] + uploads

    with patch.object(collector, "plan_sweep", plan), young_ones_are_listed(), _leaders_are_not_awaited():
        yield


@mutation(anomaly=f"{UNREADABLE}|accepted a reference to .* which was deleted", directed="skewed_uploads")
def old_uploads_are_refused() -> Iterator[None]:
    """A leader accepts a reference to an upload of any age."""
    with patch("raylog.leader.write.append.uploaded_at_ms", lambda number: 1 << 62):
        yield


@mutation(anomaly=f"{UNREADABLE}|accepted a reference to .* which was deleted", directed="skewed_uploads")
def upload_ages_go_by_the_stores_clock() -> Iterator[None]:
    """Gateways number uploads by their own wall clock, and leaders check the age by theirs."""

    def wall_ms(self: StoreClock) -> int:
        return self._clock.wall_ms()

    earliest, latest = (patch.object(StoreClock, name, wall_ms) for name in ("earliest_ms", "latest_ms"))
    with earliest, latest, _leaders_are_not_awaited():
        yield


@mutation(anomaly=UNREADABLE, directed="late_slots")
def slots_that_name_uploads_are_in_time() -> Iterator[None]:
    """A leader writes a slot without a deadline, even if the slot references uploads."""
    right = WriteBuffer.add

    def add(self: WriteBuffer, *args: Any, write_by_s: float | None = None) -> None:
        right(self, *args, write_by_s=None if write_by_s is None else float("inf"))

    with patch.object(WriteBuffer, "add", add):
        yield


@mutation(anomaly=UNREADABLE, directed="late_slots")
def uploads_wait_for_a_leader_that_is_down() -> Iterator[None]:
    """The garbage collector deletes uploads while a dead leader's slot may still be in flight."""
    with _leaders_are_not_awaited():
        yield


def _leaders_are_not_awaited() -> Any:
    """Disable the collector's second check of an upload's age, which would hide a mutation of the first."""
    return patch.object(collector._Round, "may_gain_reference", lambda self, doomed: False)


@mutation(anomaly="has the producer's timestamps", directed="lost_zones")
def uploaded_batches_get_their_append_time() -> Iterator[None]:
    """Readers of an upload leave the producer's timestamps in its batches."""
    with patch("raylog.leader_log.row_location._append_time_ms", lambda entry: -1):
        yield
