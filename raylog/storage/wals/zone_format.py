"""The object formats of a zones WAL. Objects use the slot format (``raylog.storage.slot_format``) and are numbered
within their epoch's folder.

- A *group* holds consecutive entries of its epoch, starting with the first that was not yet durable when the group was
  sent. Entries are encoded as in a file WAL, with generation 0.
- A *claim* is an epoch's first object, and records the result of its recovery. Its *cuts* give the LSN up to which each
  earlier epoch's groups are valid. Its body holds the entries recovered beyond the cuts, because only one bucket may
  have had them.
- A *seal* has neither body nor meta. A later writer creates it at a number that this epoch's writer would use next, to
  fence that writer.
"""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from raylog.model.errors import CorruptError, NewerFormatError
from raylog.model.ids import LeaderId, LogEpoch, Lsn
from raylog.model.runtime.buffers import Buffer
from raylog.storage.slot_format import OVERHEAD_BYTES
from raylog.storage.wals.wal_entry import WalEntry
from raylog.storage.wals.wal_format import SegmentHeader, decode_entries, encode_entry_header, entry_bytes

VERSION = 1
SEAL_BYTES = OVERHEAD_BYTES

Cuts = Mapping[LogEpoch, Lsn]


class GroupMeta(NamedTuple):
    durable_lsn: Lsn
    """Every entry up to this LSN was in a majority of the buckets or in a slot. The group starts with the next
    entry."""
    last_lsn: Lsn
    cuts: Cuts | None = None
    """In an epoch's first object, the LSN up to which each earlier epoch's objects are valid. Otherwise None."""

    def encode(self) -> bytes:
        values: dict[str, Any] = {"version": VERSION, "durable": self.durable_lsn, "last": self.last_lsn}
        if self.cuts is not None:
            values["cuts"] = {str(epoch): lsn for epoch, lsn in self.cuts.items()}
        return json.dumps(values, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, meta: bytes) -> GroupMeta:
        """Decode the metadata of a zones WAL object. Raises CorruptError."""
        try:
            values = json.loads(meta)
            if values["version"] > VERSION:
                raise NewerFormatError(
                    f"It has format version {values['version']}, but this Raylog reads {VERSION}: use a newer Raylog."
                )
            cuts = values.get("cuts")
            return cls(
                Lsn(int(values["durable"])),
                Lsn(int(values["last"])),
                None if cuts is None else {LogEpoch(int(epoch)): Lsn(int(lsn)) for epoch, lsn in cuts.items()},
            )
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise CorruptError(f"The meta of a WAL's object cannot be decoded: {error!r}") from error


def encode_entries(entries: Iterable[WalEntry], epoch: LogEpoch) -> list[Buffer]:
    return [part for entry in entries for part in (encode_entry_header(entry, epoch, 0), *entry.parts)]


def decode_group(body: Buffer, epoch: LogEpoch, meta: GroupMeta) -> Sequence[WalEntry]:
    """Decode the entries in a zones WAL object. Raises CorruptError if any is missing."""
    entries = list(_entries(body, epoch, meta.durable_lsn, 0))
    if len(entries) != meta.last_lsn - meta.durable_lsn:
        raise CorruptError(f"Only {len(entries)} of its {meta.last_lsn - meta.durable_lsn} entries are intact.")
    return entries


def decode_claim(body: Buffer, cuts: Cuts) -> dict[LogEpoch, Sequence[WalEntry]]:
    """Decode the recovered entries that a new writer copied into its first object, and return them by epoch. Each
    epoch's entries start after its LSN in ``cuts``. Raises CorruptError if any is damaged."""
    found: dict[LogEpoch, Sequence[WalEntry]] = {}
    position = 0
    for epoch, lsn in sorted(cuts.items()):
        found[epoch] = list(_entries(body, epoch, lsn, position))
        position += sum(map(entry_bytes, found[epoch]))
    if position != len(body):
        raise CorruptError(f"Only {position} of its {len(body)} bytes are intact entries.")
    return found


def _entries(body: Buffer, epoch: LogEpoch, after: Lsn, position: int) -> Iterator[WalEntry]:
    first_lsn = Lsn(after + 1)
    header = SegmentHeader(leader_id=LeaderId(0), epoch=epoch, generation=0, first_lsn=first_lsn)
    return decode_entries(body, header, first_lsn, position)
