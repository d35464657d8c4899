"""Steps that commit, fetch and delete the offsets of groups. A group has at most one member."""

from dataclasses import dataclass
from typing import Any

from tests.differential.client import wait_for
from tests.differential.messages import Api, Message, errors, leaves
from tests.differential.pair import Pair
from tests.differential.settings import INT_MAX, LONG_MAX
from tests.differential.topics import Topic, Topics

_SESSION_MS = 1_800_000
_METADATA_MAX = 4096


@dataclass(kw_only=True)
class Group:
    id: str
    member_id: str = ""
    generation: int = -1
    had_member: bool = False


class Groups:
    def __init__(self, pair: Pair, topics: Topics) -> None:
        self._pair = pair
        self._rng = pair.rng
        self._topics = topics
        self.all = [Group(id=f"group-{number}{pair.suffix}") for number in range(2)]

    def commit(self) -> None:
        self._pair.write(Api.OFFSET_COMMIT, self.commit_request(self._rng.choice(self.all)))

    def commit_request(self, group: Group) -> Message:
        """Draw the fields that OffsetCommit and TxnOffsetCommit share."""
        rng, (topic, partition) = self._rng, self._topics.place()
        member_id, generation = group.member_id, group.generation
        if rng.random() < 0.15:
            member_id = rng.choice((member_id, member_id, "", "stranger"))
            generation = rng.choice((-1, generation - 1, generation, generation + 1))
        offset = {
            "partition_index": partition,
            "committed_offset": rng.choice((-2, -1, 0, 2**32, LONG_MAX)) if rng.random() < 0.2 else rng.randrange(999),
            "committed_leader_epoch": rng.choice((-1, -1, -2, 0, INT_MAX)),
            "committed_metadata": rng.choice((None, "", "note")),
        }
        if rng.random() < 0.05:
            offset["committed_metadata"] = rng.choice("xé") * (_METADATA_MAX + rng.randrange(2))
        return {
            "group_id": group.id,
            "never_had_member": not group.had_member,
            "member_id": member_id,
            "generation_id_or_member_epoch": generation,
            "topics": [topic.key | {"partitions": [offset]}],
        }

    def fetch(self) -> None:
        rng, (topic, partition) = self._rng, self._topics.place()
        version = self._pair.version(Api.OFFSET_FETCH)
        topics = None if rng.random() < 0.3 and version > 1 else [topic.key | {"partition_indexes": [partition]}]
        request = fetch_request(rng.choice(self.all), topics) | {"require_stable": rng.random() < 0.5}
        self._pair.read(Api.OFFSET_FETCH, request, version, _without_repeats)

    def join_or_leave(self) -> None:
        pair, group = self._pair, self._rng.choice(self.all)
        member = {"group_id": group.id, "member_id": group.member_id}
        if group.member_id and self._rng.random() < 0.5:
            pair.write(Api.LEAVE_GROUP, member | {"members": [member]})
            group.member_id, group.generation = "", -1
            return
        protocols = [{"name": "range", "metadata": _subscription(self._topics.place()[0].name)}]
        timeouts = {"session_timeout": _SESSION_MS, "rebalance_timeout": _SESSION_MS}
        request = member | timeouts | {"protocol_type": "consumer", "protocols": protocols}
        joined = pair.write(Api.JOIN_GROUP, request, pair.version(Api.JOIN_GROUP, high=3))
        group.member_id, group.generation = joined["member_id"], joined["generation_id"]
        group.had_member = True
        assignments = [{"member_id": group.member_id, "assignment": bytes(10)}]
        pair.write(Api.SYNC_GROUP, member | joined | {"protocol_type": "consumer", "assignments": assignments})

    def delete(self) -> None:
        group, (topic, partition) = self._rng.choice(self.all), self._topics.place()
        request = {"group_id": group.id, "groups_names": [group.id], "never_had_member": not group.had_member}
        if self._rng.random() < 0.3:
            group.had_member &= bool(errors(self._pair.write(Api.DELETE_GROUPS, request)))
        else:
            topics = [topic.key | {"partitions": [{"partition_index": partition}]}]
            self._pair.write(Api.OFFSET_DELETE, request | {"topics": topics})

    def await_deletion(self, topic: Topic) -> None:
        """Wait until the coordinators have dropped a deleted topic's offsets, which they do in the background."""

        def is_gone() -> bool:
            requests = [fetch_request(group, None) for group in self.all]
            found = [client.ask(Api.OFFSET_FETCH, request, 9) for client in self._pair.clients for request in requests]
            return ("name", topic.name) not in leaves(found)

        wait_for("the removal of a deleted topic's offsets", is_gone)

    def compare_all(self) -> None:
        for group in self.all:
            self._pair.read(
                Api.OFFSET_FETCH, fetch_request(group, None) | {"require_stable": True}, 9, _without_repeats
            )


def fetch_request(group: Group, topics: list[Message] | None) -> Message:
    wanted = {"group_id": group.id, "topics": topics}
    return wanted | {"groups": [wanted]}


def _without_repeats(value: Any) -> Any:
    """Kafka sometimes lists an offset twice."""
    if isinstance(value, list):
        return list({str(each): each for each in map(_without_repeats, value)}.values())
    return {name: _without_repeats(each) for name, each in value.items()} if isinstance(value, dict) else value


def _subscription(topic: str) -> bytes:
    """Encode version 0 of the consumer protocol's subscription to one topic."""
    return bytes(2) + (1).to_bytes(4) + len(topic).to_bytes(2) + topic.encode() + bytes(4)
