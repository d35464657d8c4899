"""Fences the earlier writers of a file WAL, and stores what a new writer has recovered from them.

Terms (``wal_format`` has the encodings):

- The *fence* is a file in which each writer records its log epoch when it opens the WAL. The highest epoch owns the
  WAL.
- A writer's *cuts* record the last LSN that it recovered from each earlier epoch. Every segment header contains them,
  so that later recoveries ignore entries that a fenced writer adds afterwards.
- A *claim* is a segment that contains only a header. It makes the cuts durable without an entry.

The rules, where writers A, B and C open the WAL in that order:

- A checks the fence after each sync and before it acknowledges. B records its epoch in the fence before it reads the
  segments. So either A sees that it is fenced, or B recovers the synced entries.
- After recovery, B rechecks the fence before it exposes any record. Suppose that C reads A's segments, A then syncs one
  more entry, and a slow B recovers it. C lacks that entry, so it must never become visible. The recheck stops B.
- Conversely, C may recover a late entry of A that B missed. If B has written nothing yet, it could still write a header
  whose cuts exclude that entry. So if the fence shows B's epoch but no header does, C writes a claim before it exposes
  any record. Later recoveries use the cuts of the highest epoch, so they ignore B's.
- For the same reason, B removes A's segments only if a fence check has followed one of its own headers. C then finds
  that header, and needs no entry that B lacks.
- After a failed write, sync or fence check, nothing more is acknowledged. Whether the data reached the disk is unknown,
  and a second sync would falsely report success, because the page cache forgets failed writes.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from raylog.model.errors import FencedError, RetryError
from raylog.model.ids import LeaderId, LogEpoch, Lsn
from raylog.model.runtime.clock import Clock
from raylog.storage.wals.wal_disk import WalDisk, aside
from raylog.storage.wals.wal_format import SegmentHeader, encode_fence_mark, highest_fence_mark
from raylog.storage.wals.wal_pool import segment_name
from raylog.storage.wals.wal_recovery import Leftovers, find_leftovers

_GIVEN_UP: Final = aside("given-up")
"""Records that the fence file was empty. Like all files that are set aside, it is removed after recovery."""


class Opened(NamedTuple):
    leftovers: Leftovers
    needs_claim: bool
    """Whether the result of recovery must be stored before records are exposed. It must if there are entries to
    recover, and an earlier writer has opened the WAL without writing to it yet."""
    sync_s: float
    """How long the write to the fence took."""

    @property
    def is_given_up(self) -> bool:
        return _GIVEN_UP in self.leftovers.aside_names and not self.leftovers.epochs


class Fencing:
    """The steps that write and read the fence of the WAL ``name``. They block, and must not overlap."""

    def __init__(self, name: str, leader_id: LeaderId, disk: WalDisk, clock: Clock) -> None:
        self._name = name
        self._leader_id = leader_id
        self._disk = disk
        self._clock = clock

    def take_over(self, epoch: LogEpoch, *, expected: bool) -> Opened:
        """Fence earlier writers, and list their segments. ``expected`` is as in ``Wal.open``."""
        if self._disk.exists():
            page = self.check_not_above(epoch)
            if expected and not highest_fence_mark(page, self._leader_id) and _GIVEN_UP not in self._disk.names():
                self._disk.create(_GIVEN_UP, 1).close()
        elif expected:
            raise self.no_folder()
        started_s = self._clock.monotonic()
        self._disk.write_fence(*encode_fence_mark(self._leader_id, epoch))
        sync_s = self._clock.monotonic() - started_s
        # Reread the fence, so that if two writers open concurrently, the one with the lower epoch fails here.
        page = self.check_not_above(epoch)
        leftovers = find_leftovers(self._disk, self._leader_id, epoch)
        rival = highest_fence_mark(page, self._leader_id, below=epoch)
        return Opened(leftovers, bool(leftovers.epochs) and rival > leftovers.newest, sync_s)

    def check_not_above(self, epoch: LogEpoch) -> bytes:
        """Return the fence's content. Raises FencedError if it has a higher epoch."""
        page = self._disk.read_fence()
        if (fence := highest_fence_mark(page, self._leader_id)) > epoch:
            raise FencedError(
                f"The WAL {self._name} is held by epoch {fence}, which is newer than this writer's epoch {epoch}."
            )
        return page

    def write_claim(self, epoch: LogEpoch, cuts: Mapping[LogEpoch, Lsn]) -> None:
        header = SegmentHeader(leader_id=self._leader_id, epoch=epoch, generation=0, first_lsn=Lsn(1), cuts=cuts)
        segment = self._disk.create(segment_name(epoch, 0), header.size_bytes)
        try:
            segment.write([header.encode()], 0)
            segment.sync()
        except OSError:
            self._disk.remove([segment.name])  # so that a retry can create it
            raise
        finally:
            segment.close()

    def no_folder(self) -> RetryError:
        return RetryError(
            f"The WAL {self._name} has no folder for leader {self._leader_id} in {self._disk.url}. Is its volume "
            "mounted here?"
        )
