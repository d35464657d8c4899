"""A gateway's copy of the end of one partition: its offsets, and the batches that the feed has brought lately.

The batches are contiguous, and end at the high watermark. They only save fetches, so any of them may be dropped.
"""

from collections.abc import Callable
from typing import Final

from raylog.gateway.fetch.answers import PartitionResponse, PlannedResponse
from raylog.gateway.fetch.bounds import Bounds, select_batches
from raylog.gateway.fetch.subscribed import Subscribed
from raylog.model.runtime.buffers import Buffer, part_to_keep
from raylog.protocol.batches.batch import headers
from raylog.protocol.fetch_codec import PartitionResult, Position
from raylog.protocol.gather import RecordsParts
from raylog.protocol.internal.feed import NO_EPOCH, FeedKey, Update
from raylog.protocol.kafka.records import AbortedTransaction
from raylog.protocol.values import i64, producer_id
from raylog.storage.reads.read_plan import ObjectRange, ReadPlan, decode_read_plan

_NEVER: Final = float("inf")


class Piece:
    """The batches of one update, in memory or in the bucket."""

    def __init__(self, update: Update, received_s: float) -> None:
        assert not isinstance(update.records, RecordsParts), "a received update's records are one buffer"
        self.first_offset = update.first_offset
        self.end_offset = update.high_watermark
        self.records: Buffer = b"" if update.is_read_plan else update.records
        self.ranges: tuple[ObjectRange, ...] = decode_read_plan(update.records) if update.is_read_plan else ()
        self.size_bytes = sum([at.size_bytes for at in self.ranges]) if self.ranges else len(self.records)
        self.is_sparse = update.is_sparse
        self.aborted = update.aborted
        self.received_s = received_s
        self.is_wanted = False


class Tail:
    def __init__(self, key: FeedKey, offset: int, client_id: str) -> None:
        """Begin at ``offset``, a high watermark that the leader has reported. ``client_id`` is the first consumer's."""
        self.key = key
        self.client_id = client_id
        self.latest = Update(key, high_watermark=offset)
        """The partition's offsets, of which only the high watermark is valid unless ``is_known``."""
        self.is_known = False
        self.followers: dict[Subscribed, Callable[[Subscribed], None]] = {}
        """The consumers' partitions, each with the function to call when this tail changes or ends."""
        self.is_ended = False
        self.paused_until_s = -_NEVER
        self.wants_records = True
        self._pieces: list[Piece] = []

    def apply(self, update: Update, now_s: float) -> bool:
        """Take an update, and return whether it has news. Raises CorruptError."""
        before = self.latest
        if update.high_watermark < before.high_watermark or update.log_start_offset < before.log_start_offset:
            return False  # it was sent before this tail began, or has been overtaken
        if update.first_offset != before.high_watermark:
            self._pieces = []
        if len(update.records):
            self._pieces.append(Piece(update, now_s))
            update.records = b""
        was_known, self.is_known, self.latest = self.is_known, True, update
        return (
            not was_known
            or update.high_watermark != before.high_watermark
            or update.last_stable_offset != before.last_stable_offset
            or update.log_start_offset != before.log_start_offset
        )

    def notify(self) -> None:
        for entry, changed in list(self.followers.items()):
            changed(entry)

    def evict(self, until_s: float) -> bool:
        """Drop the batches that had arrived by a time. Return whether all of them were wanted."""
        count, were_wanted = 0, True
        for piece in self._pieces:
            if piece.received_s > until_s:
                break
            count, were_wanted = count + 1, were_wanted and piece.is_wanted
        del self._pieces[:count]
        return were_wanted

    def end(self) -> None:
        self.is_ended, self.is_known, self._pieces = True, False, []
        self.notify()
        self.followers = {}

    def end_offset(self, read_committed: bool) -> int:
        return self.latest.last_stable_offset if read_committed else self.latest.high_watermark

    def offsets(self, read_committed: bool) -> PartitionResult:
        at, aborted = self.latest, () if read_committed else None
        return PartitionResult(self.key[1], at.high_watermark, at.last_stable_offset, at.log_start_offset, aborted)

    def is_later_than(self, result: PartitionResult) -> bool:
        return self.is_known and (
            self.latest.high_watermark > result.high_watermark
            or self.latest.last_stable_offset > result.last_stable_offset
            or self.latest.log_start_offset > result.log_start_offset
        )

    def is_earlier_than(self, result: PartitionResult) -> bool:
        return (
            self.latest.high_watermark < result.high_watermark
            or self.latest.last_stable_offset < result.last_stable_offset
            or self.latest.log_start_offset < result.log_start_offset
        )

    def fences(self, position: Position) -> bool:
        """Return whether the leader is known to have a later epoch than the client."""
        return NO_EPOCH < position.current_leader_epoch < self.latest.leader_epoch

    def can_serve(self, position: Position, read_committed: bool) -> bool:
        """Return whether the leader would accept a position, and this tail has everything from there on."""
        offset = position.fetch_offset
        if not (self.is_known and self.latest.log_start_offset <= offset <= self.latest.high_watermark):
            return False
        if not (self._is_epoch(position.current_leader_epoch) and self._is_epoch(position.last_fetched_epoch)):
            return False
        if offset >= self.end_offset(read_committed):
            return True
        pieces = self._pieces_from(offset)
        # A transaction may have been aborted before the offset, and its producer's later records would then be skipped.
        return bool(pieces) and not (read_committed and pieces[0].aborted and offset > pieces[0].first_offset)

    def size_from(self, offset: int, read_committed: bool) -> int:
        """Return about how many bytes can be read from an offset, or -1 if this tail does not have them all."""
        end_offset, size_bytes = self.end_offset(read_committed), 0
        if offset >= end_offset:
            return 0
        pieces = self._pieces_from(offset)
        for piece in pieces:
            if piece.first_offset < end_offset:
                size_bytes += piece.size_bytes
                piece.is_wanted = True
        return size_bytes if pieces else -1

    def ranges_from(self, offset: int) -> list[ObjectRange]:
        return [at for piece in self._pieces_from(offset) for at in piece.ranges if at.last_offset >= offset]

    def read(self, offset: int, read_committed: bool, max_bytes: int, must_return_batch: bool) -> PartitionResponse:
        """Return the response for a position that this tail can serve, within the limits of a leader's."""
        result, end_offset = self.offsets(read_committed), self.end_offset(read_committed)
        if offset >= end_offset or (max_bytes <= 0 and not must_return_batch):
            return result
        pieces = self._pieces_from(offset)
        is_planned = bool(pieces[0].ranges)
        records, ranges, left_bytes, next_offset = RecordsParts(), list[ObjectRange](), max_bytes, offset
        for piece in pieces:
            if bool(piece.ranges) != is_planned or next_offset >= end_offset:
                break
            result.is_sparse = result.is_sparse or piece.is_sparse
            if is_planned:
                ranges += [at for at in piece.ranges if at.last_offset >= offset and at.first_offset < end_offset]
                next_offset = min(ranges[-1].last_offset + 1, end_offset)
            elif offset <= piece.first_offset and piece.end_offset <= end_offset and piece.size_bytes <= left_bytes:
                records.extend((piece.records,))
                next_offset = piece.end_offset
            else:
                bounds = Bounds(next_offset, end_offset, left_bytes, must_return_batch and not len(records))
                if (selected := select_batches(headers(piece.records), bounds)[0]) is not None:
                    records.extend((part_to_keep(piece.records, selected.start, selected.end),))
                    next_offset = selected.last_offset + 1
            left_bytes = left_bytes - piece.size_bytes if is_planned else max_bytes - len(records)
            if next_offset < piece.end_offset or left_bytes <= 0:
                break
        if read_committed and next_offset > offset:
            result.aborted_transactions = _aborted(pieces, next_offset)
        if is_planned:
            return PlannedResponse(result, ReadPlan(tuple(ranges)))
        result.records = records
        return result

    def update_from(self, offset: int, bytes_max: int) -> Update:
        """Return the update for another gateway, which has everything before ``offset``."""
        at = self.latest
        update = Update(self.key, at.leader_epoch, at.high_watermark, at.last_stable_offset, at.log_start_offset)
        if bytes_max > 0 and 0 < self.size_from(offset, read_committed=False) <= bytes_max:
            pieces = self._pieces_from(offset)
            if not any(piece.ranges for piece in pieces):
                update.first_offset = pieces[0].first_offset
                update.records = RecordsParts([piece.records for piece in pieces])
                update.is_sparse = any(piece.is_sparse for piece in pieces)
                update.aborted = [each for piece in pieces for each in piece.aborted]
        return update

    def _is_epoch(self, epoch: int) -> bool:
        return epoch == NO_EPOCH or epoch == self.latest.leader_epoch

    def _pieces_from(self, offset: int) -> list[Piece]:
        """Return the pieces from the one that has an offset on, or none. Most consumers want one of the last."""
        index = len(self._pieces) - 1 if offset < self.latest.high_watermark else -1
        while index >= 0 and self._pieces[index].first_offset > offset:
            index -= 1
        return self._pieces[index:] if index >= 0 else []


def _aborted(pieces: list[Piece], end_offset: int) -> tuple[AbortedTransaction, ...]:
    """Return the transactions that begin below an offset, and that these pieces abort."""
    return tuple(
        [
            AbortedTransaction(producer_id=producer_id(producer), first_offset=i64(first_offset))
            for piece in pieces
            for producer, first_offset in piece.aborted
            if first_offset < end_offset
        ]
    )
