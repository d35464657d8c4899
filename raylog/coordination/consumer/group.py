"""The state of a consumer group: its members, its epoch and the owner of each partition.

This module holds only the data and its invariants. Each part of the state is stored in its own ``__consumer_offsets``
record. Code that changes a part must also write that record with ``EffectCollector.write``.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar

from raylog.coordination.consumer.members import ConsumerMember, MemberMetadata, Subscription
from raylog.coordination.consumer.reconciled_group import ReconciledGroup
from raylog.coordination.consumer.records import RECORDS, FoundTopics
from raylog.coordination.group import CommitRequest
from raylog.coordination.records import GroupKey, Part
from raylog.model.ids import TopicId
from raylog.protocol.layouts import Record


@dataclass(slots=True, eq=False)
class ConsumerGroup(ReconciledGroup[ConsumerMember]):
    type: ClassVar[str] = "consumer"
    records: ClassVar[Mapping[Part, Record[Any]]] = RECORDS

    found: dict[str, FoundTopics] = field(default_factory=dict)
    """The topics that match each subscribed pattern."""
    last_resolved: dict[str, tuple[int, int]] = field(default_factory=dict)
    """For each pattern, the topic metadata version and the time at which it was last resolved. Not persisted."""
    subscriptions: Counter[Subscription] = field(default_factory=Counter)
    """The number of members that have each subscription."""
    classic_count: int = 0
    """The number of members that use the classic protocol."""
    unfit_epoch: int = -1
    """The group epoch in which a downgrade to the classic protocol failed because the group's record would be too
    large. The downgrade is not retried in that epoch. Not persisted."""

    # Members

    def member(self, member_id: str) -> ConsumerMember:
        """Return the member with this id, adding it if it is new."""
        found = self.members.get(member_id)
        if found is None:
            found = self.members[member_id] = ConsumerMember(member_id=member_id)
            self.subscriptions[found.metadata.subscription] += 1
        return found

    def set_metadata(self, member: ConsumerMember, metadata: MemberMetadata) -> None:
        self._uncount(member)
        ReconciledGroup.set_metadata(self, member, metadata)
        self.subscriptions[metadata.subscription] += 1
        self.classic_count += member.is_classic

    def remove(self, member: ConsumerMember) -> None:
        self._uncount(member)
        ReconciledGroup.remove(self, member)

    def _uncount(self, member: ConsumerMember) -> None:
        subscription = member.metadata.subscription
        self.subscriptions[subscription] -= 1
        if not self.subscriptions[subscription]:
            del self.subscriptions[subscription]
        self.classic_count -= member.is_classic

    def free(self, member_id: str, topic_id: TopicId, numbers: frozenset[int]) -> frozenset[int]:
        """Return the partitions in ``numbers`` that are available to ``member_id``, because no other member holds
        them."""
        holders, alone = self._holders.get(topic_id, {}), (member_id,)
        return frozenset([number for number in numbers if holders.get(number, alone) == alone])

    # Topics

    def patterns(self) -> set[str]:
        """Return the patterns that members subscribe to."""
        return {regex for _, regex in self.subscriptions if regex is not None}

    def shared_names(self, names: tuple[str, ...]) -> tuple[str, ...]:
        """Intern a tuple of topic names: if a member already holds an equal tuple, return that one instead of
        ``names``. This saves memory when many members subscribe to thousands of topics."""
        return next((known for known, _ in self.subscriptions if known == names), names)

    def topics_of(self, subscription: Subscription) -> Iterator[str]:
        """Yield the topic names of a subscription. They may include duplicates and topics that do not exist."""
        names, regex = subscription
        yield from names
        if regex is not None and regex in self.found:
            yield from self.found[regex].topics

    def subscribed(self) -> set[str]:
        return {name for subscription in self.subscriptions for name in self.topics_of(subscription)}

    # The Group interface

    def _holds_committed_partitions(self, member: ConsumerMember, request: CommitRequest) -> bool:
        return all(
            member.member_id in self._holders.get(topic.topic_id, {}).get(part.partition_index, ())
            for topic in request.topics
            for part in topic.partitions
        )

    def subscribed_among(self, topics: Iterable[str]) -> set[str]:
        return self.subscribed().intersection(topics)

    def is_subscribed_to(self, topic: str) -> bool:
        return any(topic in self.topics_of(subscription) for subscription in self.subscriptions)

    # Records

    def record_keys(self) -> list[GroupKey]:
        return [*ReconciledGroup.record_keys(self), *(self.key(Part.PATTERN, regex) for regex in self.found)]

    def _content(self, part: Part, of: Any) -> Any:
        return self.found.get(of) if part is Part.PATTERN else ReconciledGroup._content(self, part, of)

    def _restore(self, part: Part, of: Any, decoded: Any) -> None:
        if part is not Part.PATTERN:
            ReconciledGroup._restore(self, part, of, decoded)
        elif decoded is None:
            self.found.pop(of, None)
        else:
            self.found[of] = decoded

    def erase(self) -> None:
        self.epoch = self.assignment_epoch = self.metadata_hash = 0
        self.emptied_ms = -1
        self.found.clear()

    def validate(self) -> None:
        self._validate_members(has_one_owner=lambda _: True)
        members = self.members
        assert self.subscriptions == Counter(member.metadata.subscription for member in members.values())
        assert self.classic_count == sum(member.is_classic for member in members.values())
        assert self.found.keys() <= self.patterns(), "a pattern has no subscriber"
