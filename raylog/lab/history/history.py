"""The history checker's input: the requests that clients sent and the responses they received."""

from dataclasses import dataclass, field
from typing import NamedTuple

UNKNOWN_OFFSET = -1
UNKNOWN_EPOCH = -1


class Part(NamedTuple):
    """A partition, with its topic's name."""

    topic: str
    index: int  # type: ignore[assignment]  # shadows tuple.index, which is unused

    def __str__(self) -> str:
        return f"{self.topic}-{self.index}"

    @property
    def in_journal(self) -> dict[str, str | int]:
        """The JSON fields that identify this partition in an experiment's event log (journal)."""
        return {"topic": self.topic, "part": self.index}


def key_of(value: str) -> str:
    """Return the record key for a value. There are few distinct keys, so that log compaction has records to remove."""
    return str(sum(value.encode()) % 5)


class Found(NamedTuple):
    """A record as a consumer received it."""

    offset: int
    value: str
    leader_epoch: int


@dataclass(slots=True, kw_only=True)
class Batch:
    """A batch of record values that a producer sent to one partition, in send order, with the outcome of the write."""

    producer: str
    part: Part
    values: tuple[str, ...]
    number: int
    """The batch's number in the producer's order for this partition."""
    is_idempotent: bool
    is_acknowledged: bool = False
    """A transactional batch counts as acknowledged when its transaction commits."""
    is_aborted: bool = False
    """Whether the batch's transaction was aborted, in which case consumers must not see it."""
    base_offset: int = UNKNOWN_OFFSET
    sent_at_ms: int = 0
    """When the batch was first sent, by the clients' clock. Its records' timestamps are no earlier."""
    size_bytes: int = 0
    """An upper bound on the batch's stored size, which retention counts. Recompression can enlarge a small batch."""


@dataclass(slots=True, kw_only=True)
class Poll:
    """The records of one partition that a fetch returned to a consumer.

    Polls with the same ``session`` belong to one uninterrupted read, so each must continue where the previous one
    ended.
    """

    session: str
    part: Part
    position: int
    found: list[Found]
    group: str = ""
    """The group of the member that polled."""
    cluster: str = ""
    """The cluster that served the poll, if the run has more than one."""


@dataclass(slots=True, kw_only=True)
class Commit:
    group: str
    part: Part
    offset: int
    acknowledged_at: float | None = None


@dataclass(slots=True, kw_only=True)
class CommittedRead:
    group: str
    part: Part
    offset: int
    """-1 if the group has no committed offset."""
    asked_at: float
    answered_at: float = 0.0
    is_position: bool = False
    """Whether the offset was inferred from a member's first record. It is then the log start if the group had no
    committed offset."""


@dataclass(slots=True, kw_only=True)
class Deletion:
    """A request to delete the records below an offset."""

    part: Part
    before_offset: int
    is_acknowledged: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Retention:
    """A topic's time-based or size-based retention limit. -1 means unset."""

    ms: int = -1
    bytes: int = -1


@dataclass(frozen=True, slots=True, kw_only=True)
class SeenStart:
    """A log start offset that a client observed."""

    part: Part
    offset: int
    at_ms: int
    """When the response arrived, by the clients' clock."""


@dataclass(slots=True)
class History:
    batches: list[Batch] = field(default_factory=list)
    polls: list[Poll] = field(default_factory=list)
    commits: list[Commit] = field(default_factory=list)
    committed: list[CommittedRead] = field(default_factory=list)
    deletions: list[Deletion] = field(default_factory=list)
    retention: dict[str, Retention] = field(default_factory=dict)
    """Retention by topic. Topics that are not in it keep everything."""
    compacted: set[str] = field(default_factory=set)
    """Compacted topics. Used only for membership tests, never iterated."""
    transactional: set[str] = field(default_factory=set)
    """Topics in which transaction markers and aborted records leave gaps. Used only for membership tests."""
    cleaned: set[tuple[Part, int]] = field(default_factory=set)
    """Offsets in the gaps of compacted and transactional topics. The checker fills this in."""
    seen_starts: list[SeenStart] = field(default_factory=list)
    deleted: set[Part] = field(default_factory=set)
    """Partitions of topics whose deletion was requested. Used only for membership tests, never iterated."""
    starts: dict[Part, int] = field(default_factory=dict)
    """Each partition's final log start offset, taken as 0 if absent."""
    logs: dict[Part, list[Found]] = field(default_factory=dict)
    """Each partition's records from start to end, read when everything was healthy again."""
    cluster: str = ""
    """The cluster from which ``logs`` were read."""
    source_logs: dict[Part, list[Found]] = field(default_factory=dict)
    """The final logs of the source cluster, if the topics were migrated."""
    producer_ids: list[int] = field(default_factory=list)
    """Every producer id that was given out. An id that was given out twice is there twice."""
    oddities: list[str] = field(default_factory=list)
    """Anomalies recorded during the run, such as responses that no client should ever receive."""

    def may_skip(self, topic: str) -> bool:
        """Return whether the topic's offsets may have legitimate gaps."""
        return topic in self.compacted or topic in self.transactional

    def epoch_of(self, poll: Poll, found: Found) -> int:
        """Return the leader epoch of the consumed record ``found``, for comparison with the log read at the end of the
        run.

        Returns UNKNOWN_EPOCH if a different cluster served the poll, as before a migration, because epochs differ
        between clusters.
        """
        return found.leader_epoch if poll.cluster == self.cluster else UNKNOWN_EPOCH
