"""Steps whose requests name several partitions, of which some may be missing or named twice."""

from collections.abc import Callable

from tests.differential.client import TIMEOUT_MS
from tests.differential.groups import Groups
from tests.differential.logs import end_offset
from tests.differential.messages import Api, Message
from tests.differential.pair import Pair
from tests.differential.producers import Producers
from tests.differential.topics import Topic, Topics

_LATEST = -1


def by_partition(response: Message) -> Message:
    return {
        f"{topic.get('name') or topic['topic_id']}.{result['index']}": result | {"log_start_offset": None}
        for topic in response["responses"]
        for result in topic["partition_responses"]
    }


def connect_leaders(pair: Pair, topics: Topics) -> None:
    """Reconnect the gateway before a wide Produce request, because a retry would repeat every batch."""
    for live in topics.live.values():
        for partition in range(live.partitions):
            end_offset(pair.raylog, live, partition)


def record_appends(topics: Topics, request: Message, response: Message) -> None:
    results = by_partition(response)
    for topic in request["topic_data"]:
        for sent in topic["partition_data"]:
            index = sent["index"]
            result = results.get(f"{topic['name']}.{index}") or results[f"{topic['topic_id']}.{index}"]
            if result["error_code"] == "NONE":
                topics.live[topic["name"]].appended(index, result["base_offset"], sent["records"])


class WideRequests:
    def __init__(self, pair: Pair, topics: Topics, producers: Producers, groups: Groups) -> None:
        self._pair = pair
        self._rng = pair.rng
        self._topics = topics
        self._producers = producers
        self._groups = groups

    def produce(self) -> None:
        def entry(topic: Topic, partition: int) -> Message:
            return {"index": partition, "records": self._producers.batch(topic)}

        topics = self._draw("partition_data", entry, may_repeat=False)
        request = {"acks": 2 if self._rng.random() < 0.05 else -1, "timeout": TIMEOUT_MS, "topic_data": topics}
        connect_leaders(self._pair, self._topics)
        record_appends(self._topics, request, self._pair.write(Api.PRODUCE, request, view=by_partition))

    def list_offsets(self) -> None:
        topics = self._draw("partitions", lambda _, partition: {"partition_index": partition, "timestamp": _LATEST})
        self._pair.read(Api.LIST_OFFSETS, {"replica_id": -1, "topics": topics, "timeout": TIMEOUT_MS})

    def commit(self) -> None:
        def entry(_: Topic, partition: int) -> Message:
            return {"partition_index": partition, "committed_offset": self._rng.randrange(999)}

        request = self._groups.commit_request(self._rng.choice(self._groups.all))
        self._pair.write(Api.OFFSET_COMMIT, request | {"topics": self._draw("partitions", entry)})

    def _draw(self, field: str, entry: Callable[[Topic, int], Message], *, may_repeat: bool = True) -> list[Message]:
        topics: dict[str, Message] = {}
        seen = set()
        may_repeat &= self._rng.random() < 0.2
        for topic, partition in (self._topics.place() for _ in range(5)):
            if may_repeat or (topic.name, partition) not in seen:
                topics.setdefault(topic.name, topic.key | {field: []})[field].append(entry(topic, partition))
            seen.add((topic.name, partition))
        return list(topics.values())
