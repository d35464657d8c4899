"""The unit that a leader appends to any class of WAL."""

from dataclasses import dataclass

from raylog.model.ids import LogEpoch, Lsn, TopicPartition
from raylog.model.runtime.buffers import Buffer


@dataclass(slots=True, init=False)
class WalEntry:
    """One WAL entry: the batches of one append to a partition, the adoption of a moved partition (``is_take_over``), or
    a note on the following batches: their time (``raylog.storage.append_times``) or their part in a backfill
    (``raylog.storage.backfill_entry``).

    Concatenated, the ``parts`` are whole record batches with their offsets, or the encoded adoption or note.
    ``epoch`` is the writer's log epoch if the entry was recovered from a file WAL.
    """

    lsn: Lsn
    partition: TopicPartition
    parts: tuple[Buffer, ...]
    size_bytes: int
    is_take_over: bool
    epoch: LogEpoch | None

    def __init__(
        self,
        lsn: Lsn,
        partition: TopicPartition,
        parts: tuple[Buffer, ...],
        size_bytes: int,
        is_take_over: bool = False,
        epoch: LogEpoch | None = None,
    ) -> None:
        self.lsn = lsn
        self.partition = partition
        self.parts = parts
        self.size_bytes = size_bytes
        self.is_take_over = is_take_over
        self.epoch = epoch
