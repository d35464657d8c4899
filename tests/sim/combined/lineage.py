"""The model behind the oracle: which records each topic of each cluster must have, and which it may have.

A topic's *lineage* is its own writes, plus part of its ancestor's lineage if it began with a *fork*: a branch, a
backup, a restore, a standby, a link or the loss of a WAL. It must have what the ancestor had acknowledged before the
fork, and may have what was sent until the fork's end. All times are the event loop's.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

from raylog.lab.history.history import Part


@dataclass(slots=True, kw_only=True, eq=False)
class Transaction:
    writes: list[Write] = field(default_factory=list)
    commit_sent_s: float = math.inf
    """Infinite if its producer never asked for the commit."""


@dataclass(slots=True, kw_only=True, eq=False)
class Write:
    """One record. Its value is unique in the run."""

    value: str
    partition: int
    sent_s: float
    transaction: Transaction | None = None
    offset: int | None = None
    """From the acknowledgement, or from the first read. Every copy keeps it."""

    @property
    def visible_s(self) -> float:
        """The earliest time at which a read_committed consumer could see it."""
        return self.sent_s if self.transaction is None else self.transaction.commit_sent_s


@dataclass(slots=True, kw_only=True, eq=False)
class Commit:
    """A group's commit for one partition. Unless it is acknowledged, it may take effect at any later time."""

    group: str
    partition: int
    offset: int
    sent_s: float
    acknowledged_s: float = math.inf


@dataclass(slots=True, kw_only=True, eq=False)
class Fork:
    """The documented guarantees of one branch, backup, restore, standby or link."""

    acknowledged_before_s: float
    """The copy has every record that was acknowledged before this time."""
    sent_before_s: float
    """The copy has no record that was sent after this time."""
    is_atomic: bool
    """Whether the copy has each transaction completely or not at all."""
    complete_s: float = -math.inf
    """When a standby or link finished copying."""
    is_forced: bool = False
    """A forced promotion keeps only what the standby has copied, even of the records that its primary inherited."""
    aborts_unmarked: bool = False
    """Whether the copy aborts committed transactions whose markers were not written yet."""
    has_offsets: bool | None = True
    """It has the groups' commits too, within the same bounds as the records. None means that an interrupted restore
    has not reported whether the bucket retained them."""
    caps_offsets: bool = True
    """It lowers committed offsets that lie beyond the end of their partition."""
    repeats_group_moves: bool = False
    """The link's target has lost a WAL, so a group may move again, with any later offset of the diverged source."""

    @classmethod
    def ongoing(cls) -> Fork:
        """Return the fork of a standby or link that is still replicating, and eventually has every record."""
        return cls(acknowledged_before_s=math.inf, sent_before_s=math.inf, is_atomic=True, complete_s=math.inf)


@dataclass(slots=True, kw_only=True, eq=False)
class Topic:
    """One topic of one cluster, from its creation to its deletion."""

    name: str
    partitions: int
    is_compacted: bool = False
    retention_s: float = math.inf
    is_dedicated: bool = False
    origin: tuple[Topic, Fork] | None = None
    is_shared: bool = False
    """A branch or a restored topic reads its objects, so they may outlive it."""
    writes: list[Write] = field(default_factory=list)
    acknowledged_s: dict[Write, float] = field(default_factory=dict)
    """When the write, or the commit of its transaction, was acknowledged."""
    read_s: dict[Write, float] = field(default_factory=dict)
    """When a read_committed consumer first got the record from this topic."""
    commits: list[Commit] = field(default_factory=list)

    @property
    def parts(self) -> list[Part]:
        return [Part(self.name, index) for index in range(self.partitions)]

    def forked(self, fork: Fork, name: str = "") -> Topic:
        return Topic(
            name=name or self.name,
            partitions=self.partitions,
            is_compacted=self.is_compacted,
            retention_s=self.retention_s,
            is_dedicated=self.is_dedicated,
            origin=(self, fork),
        )

    def recreated(self, partitions: int) -> Topic:
        """Return a new topic of the same name. Only requests that are still in flight can reach it from this one."""
        unanswered = [write for write in self.writes if write not in self.acknowledged_s and not write.transaction]
        return Topic(
            name=self.name,
            partitions=partitions,
            is_compacted=self.is_compacted,
            retention_s=self.retention_s,
            is_dedicated=self.is_dedicated,
            writes=[replace(write, offset=None) for write in unanswered if write.partition < partitions],
            commits=[commit for commit in self.commits if commit.acknowledged_s == math.inf],
        )

    def certain_end(self, partition: int, before_s: float = math.inf) -> int:
        """Return an offset that the partition's end had certainly reached at that time."""
        writes = [write for write in self.required(before_s) if write.partition == partition]
        return max((write.offset + 1 for write in writes if write.offset is not None), default=0)

    def allowed(self) -> Iterator[tuple[Write, tuple[Fork, ...]]]:
        """Yield the writes that a read_committed consumer may receive, each with the forks that it came through."""
        yield from ((write, ()) for write in self.writes if write.visible_s < math.inf)
        if self.origin is not None:
            ancestor, fork = self.origin
            for write, forks in ancestor.allowed():
                if write.visible_s <= fork.sent_before_s:
                    yield write, (*forks, fork)

    def required(self, before_s: float = math.inf, *, needs_markers: bool = False) -> set[Write]:
        """Return the writes that the topic certainly had at that time, disregarding retention and log compaction."""
        found = {write for write, time_s in self.read_s.items() if time_s < before_s}
        for write, time_s in self.acknowledged_s.items():
            if time_s < before_s and not (needs_markers and write.transaction):
                found.add(write)
        if self.origin is not None and self.origin[1].complete_s <= before_s and not self.origin[1].is_forced:
            ancestor, fork = self.origin
            found |= ancestor.required(fork.acknowledged_before_s, needs_markers=fork.aborts_unmarked)
        return found
