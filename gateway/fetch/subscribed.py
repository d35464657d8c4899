"""What a gateway remembers about a consumer's partitions from one fetch to the next."""

from typing import Final

from raylog.model.ids import LeaderId
from raylog.model.routing import TopicRoute
from raylog.protocol.fetch_codec import PartitionResult, Position, TopicKey

NO_LEADER: Final = LeaderId(-1)
_NEVER_SENT: Final = -1


class SubscribedTopic:
    __slots__ = ("is_denied", "key", "partitions", "route")

    def __init__(self, key: TopicKey) -> None:
        self.key = key
        self.partitions: dict[int, Subscribed] = {}
        self.route: TopicRoute | None = None
        self.is_denied = False

    @property
    def name(self) -> str:
        """The topic's name, or an empty string for an unknown topic id."""
        if isinstance(self.key, str):
            return self.key
        return "" if self.route is None else self.route.name


class Block:
    """One element of a full request's list of topics. If the next request repeats its bytes, they are not decoded."""

    __slots__ = ("encoded", "entries", "first_rank", "request_number", "topic")

    def __init__(self, topic: TopicKey, request_number: int) -> None:
        self.topic = topic
        self.request_number = request_number
        """The number of the last request that had the block."""
        self.entries: list[Subscribed] = []
        self.first_rank = 0
        self.encoded = b""
        """The block's part of a response in which all its partitions are quiet. Empty if it is not known."""


class Subscribed:
    """One partition of a subscription. It is *quiet* while the consumer is at its end."""

    __slots__ = (
        "block",
        "encoded",
        "last",
        "last_s",
        "leader_id",
        "position",
        "rank",
        "raw",
        "sent_high_watermark",
        "sent_log_start",
        "topic",
    )

    def __init__(self, topic: SubscribedTopic, position: Position, raw: bytes, rank: int) -> None:
        self.topic = topic
        self.position = position
        self.raw = raw
        """The position as the client encoded it."""
        self.block: Block | None = None
        self.rank = rank
        """The partition's place in its block or, without a block, in the subscription."""
        self.leader_id = NO_LEADER
        self.last: PartitionResult | None = None
        """The offsets in the leader's last result without an error."""
        self.last_s: float | None = None
        """When those offsets arrived. None if the leader may respond differently now, even at their end."""
        self.encoded = b""
        """``last`` as the client receives it. Empty if it is not known."""
        self.sent_high_watermark: int = _NEVER_SENT
        self.sent_log_start: int = _NEVER_SENT

    def is_unchanged(self, raw: bytes) -> bool:
        return raw == self.raw

    def move(self, position: Position, raw: bytes) -> None:
        before, self.position, self.raw = self.position, position, raw
        if (
            position.current_leader_epoch != before.current_leader_epoch
            or position.last_fetched_epoch != before.last_fetched_epoch
        ):
            self.last_s = None

    def note(self, result: PartitionResult, received_s: float) -> None:
        """Remember the offsets in a leader's result."""
        if result.has_error or result.diverging_epoch is not None:
            self.last_s = None
            return
        last = self.last = result.with_records(b"")
        if last.aborted_transactions:
            last.aborted_transactions = ()
        self.last_s = received_s
        self.forget_encoding()

    def forget_encoding(self) -> None:
        self.encoded = b""
        if self.block is not None:
            self.block.encoded = b""

    def was_at_end_since(self, since_s: float, read_committed: bool) -> bool:
        if self.last is None or self.last_s is None or self.last_s <= since_s:
            return False
        return self.last.is_at_end(self.position.fetch_offset, read_committed)

    def has_seen_at_most(self, result: PartitionResult) -> bool:
        """Return whether the client cannot have seen later end offsets than those in an earlier result."""
        if self.last is None or self.last_s is None:
            return False
        return (
            self.last.high_watermark <= result.high_watermark
            and self.last.last_stable_offset <= result.last_stable_offset
        )

    def is_behind(self, read_committed: bool) -> bool:
        """Return whether the leader's last result shows records at the consumer's position."""
        if self.last is None or self.last_s is None:
            return False
        return self.last.log_start_offset <= self.position.fetch_offset < self.last.end_offset(read_committed)

    def must_report(self, result: PartitionResult) -> bool:
        """Return whether an incremental response must include this result, by the rules of Kafka's CachedPartition."""
        return (
            len(result.records) > 0
            or result.high_watermark != self.sent_high_watermark
            or result.log_start_offset != self.sent_log_start
            or result.has_error
            or result.diverging_epoch is not None
        )

    def reported(self, result: PartitionResult) -> None:
        self.sent_high_watermark = _NEVER_SENT if result.has_error else result.high_watermark
        self.sent_log_start = result.log_start_offset


def fetch_order(entry: Subscribed) -> int:
    """Return the sort key for the order in which partitions use up a fetch's ``max_bytes``."""
    return entry.rank if entry.block is None else entry.block.first_rank + entry.rank
