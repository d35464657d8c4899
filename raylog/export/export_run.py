"""Runs one export, from the first read of the bucket until a Kafka broker can start on the exported log directory.

An export is complete only if it has every record that was acknowledged when it began to finish. It checks that against
the cluster's end offsets or, without the cluster, by having the leaders flush.
"""

import asyncio
import shutil
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raylog.bucket.present import flush_leaders, silent_leaders_error
from raylog.export.broker_files import finish_folder, finish_logs
from raylog.export.copier import Copier, Ends
from raylog.export.exporter import Exporter
from raylog.export.group_state import transaction_states
from raylog.export.settings import LeftOut
from raylog.leader_log.run_reader import read_pieces
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import LeaderId
from raylog.model.routing import COORDINATED_TOPICS
from raylog.model.runtime.clock import Clock
from raylog.partition.compaction import Piece

_FLUSH_S_MAX: Final = 60.0
"""How long an export waits for acknowledged records to reach the bucket, while none do."""
_POLL_INTERVAL_S: Final = 1.0
_SAMPLE_BYTES: Final = 32 << 20
_REMEDY: Final = (
    "Start the cluster if it is down, and export without --store. If its WALs are lost, add --at-once to export only "
    "the flushed records."
)

Say = Callable[[str], None]
AskEnds = Callable[[list[tuple[str, int]]], Ends]
"""A blocking function that fetches the given partitions' end offsets from the cluster. Raises RetryError."""


class _NoEndsError(RetryError):
    """The cluster did not report its end offsets."""


def _written(ends: Ends) -> Ends:
    """Return the end offsets that producers advance. Idle consumers may keep committing."""
    return {name: end for name, end in ends.items() if name.rpartition("-")[0] not in COORDINATED_TOPICS}


def open_transactions(exporter: Exporter) -> list[str]:
    """Return the transactional ids of the transactions that are still open in the exported partitions. If a
    transaction's id cannot be found, its partition's name is listed instead.

    Raises CorruptError if the exported ``__transaction_state`` log is damaged.
    """
    waiting = {name for name, log in exporter.logs.items() if log.has_open_transactions}
    if not waiting:
        return []
    found = {
        transactional_id: waiting & {f"{place.topic}-{place.partition}" for place in state.partitions}
        for coordinator in transaction_states(exporter)
        for transactional_id, state in coordinator.by_id.items()
        if state.status.is_open
    }
    named = {transactional_id: partitions for transactional_id, partitions in found.items() if partitions}
    return sorted([*named, *waiting.difference(*named.values())])


@dataclass(frozen=True, slots=True, kw_only=True)
class Finished:
    as_of_ms: int
    left_out: list[LeftOut]
    """The settings that were not exported."""
    notes: list[str]
    open_transactions: list[str]
    """The transactional ids of the open transactions that Kafka must complete."""


class ExportRun:
    """Drives an export to completion. Call ``exporter.refresh()`` first, to load the topics and partitions from the
    bucket."""

    def __init__(self, exporter: Exporter, copier: Copier, concurrency: int, *, clock: Clock, say: Say) -> None:
        self._exporter = exporter
        self._copier = copier
        self._concurrency = concurrency
        self._clock = clock
        self._say = say
        self._last_status = ""

    async def catch_up(self, on_copied: Callable[[int], None] = lambda _: None) -> None:
        """Copy all remaining records from the bucket, reporting byte counts to ``on_copied``.

        Raises CorruptError if data is damaged, and RetryError on a transient failure.
        """
        while True:
            await self._exporter.copy(self._copier, self._concurrency, on_copied)
            if self._exporter.is_whole and not self._exporter.bytes_left:
                return
            await self._clock.sleep(_POLL_INTERVAL_S)
            await self._exporter.refresh()

    async def complete(self, ask_ends: AskEnds | None) -> None:
        """Copy every record that has been acknowledged so far, including those that are still only in a WAL.

        ``ask_ends`` is None if the cluster is not to be contacted. Raises InvalidError or RetryError if records may be
        missing, and CorruptError if data is damaged.
        """
        if ask_ends is not None:
            with suppress(_NoEndsError):  # the user may not be allowed to describe every topic
                return await self._copy_until(await self._ends(ask_ends))
        self._report_status("checking that the leaders have flushed")
        try:
            silent = await self._flush()
        except (InvalidError, RetryError) as error:
            raise InvalidError(f"Cannot ask the leaders to flush: {error} {_REMEDY}") from error
        if silent:
            raise silent_leaders_error(silent, _REMEDY)
        await self._exporter.refresh()
        await self.catch_up()

    async def follow(self, ask_ends: AskEnds, *, quiet_s: float | None, is_ended: Callable[[], bool]) -> None:
        """Keep exporting a running cluster's new records, until ``is_ended`` returns True or producers have been idle
        for ``quiet_s``. Then return as soon as all records are copied, no more arrive, and no transaction is open.

        Raises CorruptError if the data to export is damaged.
        """
        written, grew_at_s = None, 0.0
        while True:
            try:
                ends = await self._ends(ask_ends)
                if _written(ends) != written:
                    written, grew_at_s = _written(ends), self._clock.monotonic()
                await self.catch_up()
                idle_s = self._clock.monotonic() - grew_at_s
                if not is_ended() and (quiet_s is None or idle_s < quiet_s):
                    await self._idle(is_behind=self._behind(_written(ends)) > 0, idle_s=idle_s, quiet_s=quiet_s)
                elif await self._try_to_end(ask_ends, ends):
                    return
            except RetryError as error:
                self._report_status(f"waiting: {error}")
            await self._clock.sleep(_POLL_INTERVAL_S)

    async def _idle(self, *, is_behind: bool, idle_s: float, quiet_s: float | None) -> None:
        if is_behind:
            return self._report_status("following: the newest records are not in the bucket yet")
        then = ", and then press Ctrl-C to finish" if quiet_s is None else " when you are ready"
        self._report_status(f"following: the export has caught up with the cluster. Stop the clients{then}.")
        if idle_s > _POLL_INTERVAL_S:  # clients may already be waiting for the cutover
            await asyncio.to_thread(finish_logs, self._exporter, now_ms=self._clock.wall_ms())

    async def _try_to_end(self, ask_ends: AskEnds, ends: Ends) -> bool:
        await self._copy_until(ends)
        if pending := open_transactions(self._exporter):
            self._report_status(
                f"waiting for open transactions ({', '.join(pending[:5])}): let them time out, or run 'raylog "
                "transactions abort'"
            )
            return False
        if self._behind(_written(await self._ends(ask_ends))):
            self._report_status("waiting for the producers, which are still writing: stop them")
            return False
        await self.catch_up()
        return True

    async def _ends(self, ask_ends: AskEnds) -> Ends:
        """Return the cluster's end offsets for the exported topics, after refreshing those. Raises RetryError."""
        await self._exporter.refresh()
        wanted = [(topic.name, number) for topic in self._exporter.topics for number in range(len(topic.partitions))]
        try:
            return await asyncio.to_thread(ask_ends, wanted)
        except RetryError as error:
            raise _NoEndsError(str(error)) from error

    async def _copy_until(self, ends: Ends) -> None:
        """Copy up to the cluster's end offsets ``ends``. Raises RetryError if the records do not reach the bucket."""
        await self._refresh()
        if self._behind(ends):
            self._report_status("waiting until the leaders have flushed")
            with suppress(InvalidError, RetryError):  # without write access, wait for the leaders' regular flushes
                await self._flush()
            await self._refresh()
        least, until_s = None, 0.0
        while behind := self._behind(ends):
            if least is None or behind < least:
                least, until_s = behind, self._clock.monotonic() + _FLUSH_S_MAX
            elif self._clock.monotonic() > until_s:
                raise RetryError(
                    f"The bucket still lacks {behind:,} acknowledged records: check the cluster with 'raylog doctor', "
                    "or stop it, and then export again."
                )
            await self._clock.sleep(_POLL_INTERVAL_S)
            await self._refresh()
        await self.catch_up()

    async def _refresh(self) -> None:
        """Read the bucket until no partition is hidden by a move."""
        await self._exporter.refresh()
        while not self._exporter.is_whole:
            await self._clock.sleep(_POLL_INTERVAL_S)
            await self._exporter.refresh()

    async def _flush(self) -> frozenset[LeaderId]:
        leaders = {leader_id for topic in self._exporter.topics for leader_id in topic.leaders}
        return await flush_leaders(self._exporter.source, leaders, self._clock)

    def _behind(self, ends: Ends) -> int:
        """Return how many of the records below ``ends`` the bucket lacked at the last refresh."""
        logs = self._exporter.logs
        return sum(max(0, end - logs[name].end_offset) for name, end in ends.items() if name in logs)

    def finish(self, static: Mapping[str, str]) -> Finished:
        """Write the remaining files that a Kafka broker needs, and return a summary of the export.

        ``static`` holds the broker settings from Raylog's configuration file.
        """
        now_ms = self._clock.wall_ms()
        pending = open_transactions(self._exporter)
        left_out, notes = finish_folder(self._exporter, static, now_ms=now_ms)
        return Finished(as_of_ms=now_ms, left_out=left_out, notes=notes, open_transactions=pending)

    def _report_status(self, text: str) -> None:
        """Report a status message, unless it repeats the previous one."""
        if text != self._last_status:
            self._say(text)
            self._last_status = text


async def read_speed(exporter: Exporter, clock: Clock) -> float | None:
    """Measure one process's bucket read rate in bytes per second on a small sample. Return None if there is no data."""
    pieces, room = [], _SAMPLE_BYTES
    for log in sorted(exporter.logs.values(), key=lambda log: log.source.index.size_bytes, reverse=True):
        if room <= 0 or not log.has_rows_left:
            break
        pieces.append(Piece(partition=log.partition, rows=await log.take(exporter.pages, room)))
        room -= pieces[-1].size_bytes
    if not pieces:
        return None
    began_s = clock.monotonic()
    await read_pieces(exporter.source.store, pieces, len(pieces))
    return sum(piece.size_bytes for piece in pieces) / max(1e-6, clock.monotonic() - began_s)


def check_space(folder: Path, needed_bytes: int) -> None:
    """Raise InvalidError if the destination disk has too little free space."""
    there = next(path for path in (folder, *folder.parents) if path.exists())
    free = shutil.disk_usage(there).free
    if free < needed_bytes:
        raise InvalidError(
            f"The export needs {needed_bytes:,} bytes, but the disk of {there} has only {free:,} free: choose a "
            "larger disk with --to, or fewer topics with --topics."
        )
