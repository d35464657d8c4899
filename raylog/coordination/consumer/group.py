"""A consumer group: its members, its epoch, and who has which partition. This module has only the data and their invariants.

Each part has its own record (``records``). Whoever changes a part also writes its record, with ``EffectCollector.write``.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final

from raylog.coordination.consumer.members import ConsumerMember, CurrentAssignment, MemberMetadata, Subscription
from raylog.coordination.consumer.reconciled_group import ReconciledGroup
from raylog.coordination.consumer.records import RECORDS, FoundTopics
from raylog.coordination.group import CommitRequest
from raylog.coordination.messages import Assignment
from raylog.coordination.records import GroupKey, Part
from raylog.model.ids import TopicId
from raylog.protocol.layouts import Record

_NO_OWNERS: Final[Mapping[int, str]] = {}


@dataclass(slots=True, eq=False)
class ConsumerGroup(ReconciledGroup[ConsumerMember]):
    type: ClassVar[str] = "consumer"
    records: ClassVar[Mapping[Part, Record[Any]]] = RECORDS

    found: dict[str, FoundTopics] = field(default_factory=dict)
    """The topics of each pattern that members subscribe to."""
    looked: dict[str, tuple[int, int]] = field(default_factory=dict)
    """When each pattern was last tried, and on which version of the topics. It has no record."""
    subscriptions: Counter[Subscription] = field(default_factory=Counter)
    """The number of members that have each subscription."""
    classic_count: int = 0
    """The number of members that speak the classic protocol."""
    unfit_epoch: int = -1
    """The epoch in which the group was too large to become a classic group. It has no record."""
    _owners: dict[TopicId, dict[int, str]] = field(default_factory=dict)
    """Who has a partition, or has not given it up yet."""

    # Members

    def member(self, member_id: str) -> ConsumerMember:
        """The member. It is added if it is new."""
        found = self.members.get(member_id)
        if found is None:
            found = self.members[member_id] = ConsumerMember(member_id=member_id)
            self.subscriptions[found.metadata.subscription] += 1
        return found

    def set_metadata(self, member: ConsumerMember, metadata: MemberMetadata) -> None:
        self._uncount(member)
        member.metadata = metadata
        self.subscriptions[metadata.subscription] += 1
        self.classic_count += member.is_classic
        self._add_instance(member)

    def set_current(self, member: ConsumerMember, current: CurrentAssignment[TopicId]) -> None:
        self._release(member)
        member.current = current
        for partitions in (current.assigned, current.revoking):
            for topic_id, numbers in partitions.items():
                self._owners.setdefault(topic_id, {}).update(dict.fromkeys(numbers, member.member_id))

    def remove(self, member: ConsumerMember) -> None:
        self._release(member)
        self._uncount(member)
        del self.members[member.member_id]

    def _uncount(self, member: ConsumerMember) -> None:
        subscription = member.metadata.subscription
        self.subscriptions[subscription] -= 1
        if not self.subscriptions[subscription]:
            del self.subscriptions[subscription]
        self.classic_count -= member.is_classic
        self._drop_instance(member)

    def _release(self, member: ConsumerMember) -> None:
        for partitions in (member.current.assigned, member.current.revoking):
            for topic_id, numbers in partitions.items():
                owners = self._owners.get(topic_id, {})
                for number in numbers:
                    if owners.get(number) == member.member_id:
                        del owners[number]
                if not owners:
                    self._owners.pop(topic_id, None)

    def free(self, member_id: str, topic_id: TopicId, numbers: frozenset[int]) -> frozenset[int]:
        """Those of the partitions that the member can have: nobody else has them."""
        owners = self._owners.get(topic_id, _NO_OWNERS)
        return frozenset([number for number in numbers if owners.get(number, member_id) == member_id])

    # Topics

    def patterns(self) -> set[str]:
        """The patterns that members subscribe to."""
        return {regex for _, regex in self.subscriptions if regex is not None}

    def shared_names(self, names: tuple[str, ...]) -> tuple[str, ...]:
        """The same names, as the object that other members have already. There may be thousands, for each of many members."""
        return next((known for known, _ in self.subscriptions if known == names), names)

    def topics_of(self, subscription: Subscription) -> Iterator[str]:
        """Their names, some of them twice, whether they exist or not."""
        names, regex = subscription
        yield from names
        if regex is not None and regex in self.found:
            yield from self.found[regex].topics

    def subscribed(self) -> set[str]:
        return {name for subscription in self.subscriptions for name in self.topics_of(subscription)}

    # What any group is asked

    def _has_all(self, member: ConsumerMember, request: CommitRequest) -> bool:
        return all(
            topic.topic_id is not None
            and self._owners.get(TopicId(topic.topic_id), _NO_OWNERS).get(part.partition_index) == member.member_id
            for topic in request.topics
            for part in topic.partitions
        )

    def is_subscribed_to(self, topic: str) -> bool:
        return any(topic in self.topics_of(subscription) for subscription in self.subscriptions)

    # Records

    def record_keys(self) -> list[GroupKey]:
        return [*ReconciledGroup.record_keys(self), *(self.key(Part.PATTERN, regex) for regex in self.found)]

    def _content(self, part: Part, of: Any) -> Any:
        return self.found.get(of) if part is Part.PATTERN else ReconciledGroup._content(self, part, of)

    def _restore(self, part: Part, of: Any, said: Any) -> None:
        if part is not Part.PATTERN:
            ReconciledGroup._restore(self, part, of, said)
        elif said is None:
            self.found.pop(of, None)
        else:
            self.found[of] = said

    def erase(self) -> None:
        self.epoch = self.assignment_epoch = self.metadata_hash = 0
        self.emptied_ms = -1
        self.found.clear()

    def validate(self) -> None:
        self._validate_members()
        members = self.members
        assert self.subscriptions == Counter(member.metadata.subscription for member in members.values())
        assert self.classic_count == sum(member.is_classic for member in members.values())
        assert self.found.keys() <= self.patterns(), "a pattern of nobody is kept"
        owners: dict[tuple[TopicId, int], str] = {}
        for member in members.values():
            for partitions in (member.current.assigned, member.current.revoking):
                for place in _places(partitions):
                    other = owners.setdefault(place, member.member_id)
                    assert other == member.member_id, f"{other} and {member.member_id} have partition {place}"
        assert owners == {
            (topic_id, number): owner for topic_id, own in self._owners.items() for number, owner in own.items()
        }
        targets = [place for member in members.values() for place in _places(member.target)]
        assert len(targets) == len(set(targets)), "a partition is assigned twice"


def _places(partitions: Assignment) -> list[tuple[TopicId, int]]:
    return [(topic_id, number) for topic_id, numbers in partitions.items() for number in numbers]
