"""Keeps the batches of the newest slots in memory, so that the leader's own zone needs no GET for them.

The tail cache holds only contiguous batches, so it cannot serve a partition that also gets batches through uploads.
Consumers of such a partition get read plans, and their zone's cache asks here for each slot (``SlotRead``).
"""

from collections import OrderedDict
from typing import Final

from raylog.leader.flush.write_buffer import Cut
from raylog.model.runtime.buffers import Buffer
from raylog.protocol.fetch_codec import FetchResults, PartitionResult
from raylog.protocol.gather import RecordsParts
from raylog.protocol.internal.reads import SlotRead
from raylog.storage.slot_format import RECORD_BYTES

_SLOTS_MAX: Final = 128
_BLANK_HEADER: Final = bytes(RECORD_BYTES)


class RecentSlots:
    def __init__(self, capacity_bytes: int) -> None:
        self._free_bytes = capacity_bytes
        self._bodies: OrderedDict[int, tuple[list[Buffer], int]] = OrderedDict()
        """Each slot's batches and their size, by slot number."""
        self._has_uploads = False

    def keep(self, slot: int, cut: Cut) -> None:
        """Keep a durable slot, unless this leader has never received batches through uploads."""
        self._has_uploads = self._has_uploads or cut.draft.referenced_bytes > 0
        if not self._has_uploads or not cut.body:
            return
        self._bodies[slot] = cut.body, cut.body_bytes
        self._free_bytes -= cut.body_bytes
        while self._free_bytes < 0 or len(self._bodies) > _SLOTS_MAX:
            _, (_, size_bytes) = self._bodies.popitem(last=False)
            self._free_bytes += size_bytes

    def serve(self, wanted: SlotRead) -> FetchResults:
        """Return the response to a slot read."""
        result, response = PartitionResult(0), FetchResults()
        result.records = RecordsParts(self.read(wanted.slot, wanted.start, wanted.length))
        response.add(None, result)
        return response

    def read(self, slot: int, start: int, length: int) -> list[Buffer]:
        """Return a byte range of a slot, up to the end of its last batch, or nothing if the slot is not kept."""
        if slot not in self._bodies:
            return []
        parts: list[Buffer] = []
        position, end = 0, start + length
        for part in (_BLANK_HEADER, *self._bodies[slot][0]):
            if start - len(part) < position < end:
                parts.append(memoryview(part)[max(0, start - position) : end - position])
            position += len(part)
        return parts
