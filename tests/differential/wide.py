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

        def view(response: Message) -> Message:
            return {
                f"{topic.get('name') or topic['topic_id']}.{result['index']}": result | {"log_start_offset": None}
                for topic in response["responses"]
                for result in topic["partition_responses"]
            }

        topics = self._draw("partition_data", entry, may_repeat=False)
        request = {"acks": 2 if self._rng.random() < 0.05 else -1, "timeout": TIMEOUT_MS, "topic_data": topics}
        for live in self._topics.live.values():  # reconnects the leaders, because a retry would repeat every batch
            for partition in range(live.partitions):
                end_offset(self._pair.raylog, live, partition)
        results = view(self._pair.write(Api.PRODUCE, request, view=view))
        for topic in topics:
            for sent in topic["partition_data"]:
                index = sent["index"]
                result = results.get(f"{topic['name']}.{index}") or results[f"{topic['topic_id']}.{index}"]
                if result["error_code"] == "NONE":
                    self._topics.live[topic["name"]].appended(index, result["base_offset"], sent["records"])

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
