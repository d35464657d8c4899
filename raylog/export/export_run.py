"""One run of an export, from the first look at the bucket to a folder that a broker starts on.

An export that follows a cluster is complete when its producers have stopped. The operator stops them, and nobody tells the
export: it sees that no exported topic has grown for a while. Consumers that have nothing to read may go on committing their
offsets. The export waits for the last of these, but not for ever.
"""

import asyncio
import shutil
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raylog.coordination.transactions.records import decode_key, decode_value
from raylog.coordination.transactions.state import Transaction
from raylog.export.broker_files import finish_folder, finish_logs
from raylog.export.copier import Copier, Ends
from raylog.export.exporter import Exporter
from raylog.export.kafka_log import segment_offsets
from raylog.export.log_segment import LOG, segment_file
from raylog.export.settings import LeftOut
from raylog.leader.maintenance.segment_writer import read_pieces
from raylog.model.clock import Clock
from raylog.model.errors import InvalidError, RetryError
from raylog.model.routing import COORDINATED_TOPICS, TransactionsTopic
from raylog.partition.compaction import Piece
from raylog.protocol.batch import headers
from raylog.protocol.records import decode_records

COMMITS_S_MAX: Final = 30.0
"""How much longer the export waits while consumers go on committing. A file WAL is in the bucket after 10 s."""
_LOOK_EVERY_S: Final = 1.0
_SAMPLE_BYTES: Final = 32 << 20

Say = Callable[[str], None]
AskEnds = Callable[[list[tuple[str, int]]], Ends]
"""Asks the cluster where these partitions end. It blocks, and raises RetryError."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Standing:
    records_behind: int
    """Records of the exported topics that the folder does not have."""
    commits_behind: int
    """The same for the topics of the coordinators."""
    quiet_s: float
    """How long nothing has been written to the exported topics."""

    def is_complete(self, quiet_s: float) -> bool:
        """Whether producers, which have stopped if they wrote nothing for ``quiet_s``, have left nothing to copy."""
        if self.records_behind or self.quiet_s < quiet_s:
            return False
        return not self.commits_behind or self.quiet_s >= quiet_s + COMMITS_S_MAX


class CutOver:
    def __init__(self) -> None:
        self._written: dict[str, int] = {}
        self._grew_at_s: float | None = None

    def look(self, ends: Ends, copied: Ends, *, now_s: float) -> Standing:
        """``ends``: as the cluster said before the folder got as far as ``copied``."""
        written = {name: end for name, end in ends.items() if name.rpartition("-")[0] not in COORDINATED_TOPICS}
        if self._grew_at_s is None or written != self._written:
            self._written, self._grew_at_s = written, now_s
        records_behind = _behind(written, copied)
        return Standing(
            records_behind=records_behind,
            commits_behind=_behind(ends, copied) - records_behind,
            quiet_s=now_s - self._grew_at_s,
        )


def _behind(ends: Ends, copied: Ends) -> int:
    return sum(max(0, end - copied.get(name, 0)) for name, end in ends.items())


def open_transactions(exporter: Exporter) -> list[str]:
    """The ids, or the partitions whose transactions have none that is known. Raises CorruptError."""
    folder, logs = exporter.folder, exporter.logs
    waiting = {name for name, log in logs.items() if log.has_open_transactions}
    if not waiting:
        return []
    found: dict[str, set[str]] = {}
    for name, log in logs.items():
        if log.topic == TransactionsTopic:
            for transactional_id, state in _open_in(folder.log(name), log.log_start_offset).items():
                found[transactional_id] = waiting & {f"{place.topic}-{place.partition}" for place in state.partitions}
    named = {transactional_id: partitions for transactional_id, partitions in found.items() if partitions}
    return sorted([*named, *waiting.difference(*named.values())])


def _open_in(folder: Path, log_start_offset: int) -> dict[str, Transaction]:
    """The open transactions of one partition of ``__transaction_state``, by transactional id. Its coordinator keeps it short."""
    found: dict[str, Transaction] = {}
    for base_offset in segment_offsets(folder):
        data = segment_file(folder, base_offset, LOG).read_bytes()
        for header in headers(data):
            if header.control or header.last_offset < log_start_offset:
                continue
            for record in decode_records(data, header):
                name = decode_key(record.key or b"")
                if name is None:
                    continue
                found.pop(name, None)
                if record.value is not None and (state := decode_value(record.value)).status.is_open:
                    found[name] = state
    return found


@dataclass(frozen=True, slots=True, kw_only=True)
class Finished:
    as_of_ms: int
    left_out: list[LeftOut]
    """Settings that stay behind."""
    open_transactions: list[str]
    """The transactions that Kafka has to end, by transactional id."""


class ExportRun:
    """``exporter`` has been refreshed once."""

    def __init__(self, exporter: Exporter, copier: Copier, jobs_at_once: int, *, clock: Clock, say: Say) -> None:
        self._exporter = exporter
        self._copier = copier
        self._jobs_at_once = jobs_at_once
        self._clock = clock
        self._say = say
        self._said = ""

    async def catch_up(self, on_copied: Callable[[int], None] = lambda _: None) -> None:
        """Copy all that the bucket has. ``on_copied`` is told of bytes. Raises CorruptError, RetryError."""
        while True:
            await self._exporter.copy(self._copier, self._jobs_at_once, on_copied)
            if self._exporter.is_whole and not self._exporter.bytes_left:
                return
            await self._clock.sleep(_LOOK_EVERY_S)
            await self._exporter.refresh()

    async def follow(self, ask_ends: AskEnds, quiet_s: float) -> None:
        """Follow the cluster until nothing has been written to its topics for ``quiet_s``, everything is copied, and no
        transaction is open. Raises CorruptError."""
        cut_over = CutOver()
        while True:
            try:
                standing = await self._look(ask_ends, cut_over, copies=True)
                if standing.records_behind:
                    self._tell("following: the newest records are not in the bucket yet")
                elif standing.quiet_s < quiet_s:
                    self._tell("following: the folder has what the cluster has. Stop the producers when you are ready.")
                    if standing.quiet_s > quiet_s / 2:
                        # In advance, as clients may be waiting already.
                        await asyncio.to_thread(finish_logs, self._exporter, now_ms=self._clock.wall_ms())
                elif not standing.is_complete(quiet_s):
                    self._tell("waiting for the offsets that consumers commit")
                elif pending := open_transactions(self._exporter):
                    self._tell(
                        f"waiting for open transactions ({', '.join(pending[:5])}): they end by their time-out, or by 'raylog "
                        "transactions abort'"
                    )
                elif not (await self._look(ask_ends, cut_over)).records_behind:
                    if standing.commits_behind:
                        self._tell("Consumers still commit offsets. The folder does not have the last ones.")
                    return
            except RetryError as error:
                self._tell(f"waiting: {error}")
                with suppress(RetryError):
                    await self._exporter.refresh()  # a topic that was asked for may have been deleted
            await self._clock.sleep(_LOOK_EVERY_S)

    def finish(self, static: Mapping[str, str]) -> Finished:
        """Write what a broker needs. ``static``: see ``finish_folder``."""
        now_ms = self._clock.wall_ms()
        left_out = finish_folder(self._exporter, static, now_ms=now_ms)
        return Finished(as_of_ms=now_ms, left_out=left_out, open_transactions=open_transactions(self._exporter))

    async def _look(self, ask_ends: AskEnds, cut_over: CutOver, *, copies: bool = False) -> Standing:
        """Compare the folder with what the cluster says now. ``copies``: after copying what the bucket has."""
        logs = self._exporter.logs
        ends = await asyncio.to_thread(ask_ends, [(log.topic, log.number) for log in logs.values()])
        if copies:
            await self._exporter.refresh()
            await self.catch_up()
        copied = {name: max(log.next_offset, log.end_offset) for name, log in self._exporter.logs.items()}
        return cut_over.look(ends, copied, now_s=self._clock.monotonic())

    def _tell(self, text: str) -> None:
        """Say it once."""
        if text != self._said:
            self._say(text)
            self._said = text


async def read_speed(exporter: Exporter, clock: Clock) -> float | None:
    """The bytes that one process reads from the bucket in a second, by a small sample. None: there is nothing to read."""
    pieces, room = [], _SAMPLE_BYTES
    for log in sorted(exporter.logs.values(), key=lambda log: log.source.index.size_bytes, reverse=True):
        if room <= 0 or not log.rows_left:
            break
        pieces.append(Piece(partition=log.partition, rows=log.take(room)))
        room -= pieces[-1].size_bytes
    if not pieces:
        return None
    began_s = clock.monotonic()
    await read_pieces(exporter.source.store, pieces, len(pieces))
    return sum(piece.size_bytes for piece in pieces) / max(1e-6, clock.monotonic() - began_s)


def check_space(folder: Path, needed_bytes: int) -> None:
    """Raises InvalidError if the disk is too small."""
    there = next(path for path in (folder, *folder.parents) if path.exists())
    free = shutil.disk_usage(there).free
    if free < needed_bytes:
        raise InvalidError(
            f"The export needs {needed_bytes:,} bytes, but the disk of {there} has {free:,}: name a larger one with --to, or "
            "fewer topics with --topics."
        )
