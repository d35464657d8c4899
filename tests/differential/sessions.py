"""Steps of a consumer with a fetch session (KIP-227), which stays open while the other steps change its partitions."""

from itertools import groupby
from typing import NamedTuple
from uuid import UUID

from tests.differential.client import TRANSIENT, Client, attempts
from tests.differential.differences import Exchange
from tests.differential.logs import first_batch
from tests.differential.messages import Api, Message, errors
from tests.differential.pair import Pair
from tests.differential.settings import INT_MAX
from tests.differential.topics import Topic, Topics

_CLOSE, _OPEN = -1, 0
_VERSIONS = {False: (7, 12), True: (13, 99)}
"""The versions with sessions, by whether they have topic ids."""


class _Key(NamedTuple):
    topic: str | UUID
    partition: int


class _Session:
    """The session in one system. Retries advance its epoch, so the two systems' epochs may differ."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self._id = 0
        self._epoch = 1
        self._told: dict[_Key, Message] = {}

    def fetch(self, request: Message, version: int) -> Message:
        """Send a request, and poll until no leader is unavailable. Return the sum of the responses."""
        results: dict[_Key, Message] = {}
        retried: set[_Key] = set()
        is_incremental = "session_epoch" not in request
        for key in request.get("added", ()):
            self._told.pop(key, None)
        for _ in attempts():
            response = self._send(request, version)
            results |= {
                _Key(topic.get("topic") or topic["topic_id"], result["partition_index"]): _comparable(result)
                for topic in response.get("responses", ())
                for result in topic["partitions"]
            }
            if not errors(response) & TRANSIENT:
                break
            retried |= {key for key, result in results.items() if result["error_code"] in TRANSIENT}
            if response["session_id"]:
                request = {"isolation_level": request["isolation_level"]}
        for key in retried if is_incremental else ():
            if results[key] == self._told.get(key) and not (results[key]["records"] or errors(results[key])):
                del results[key]  # listed only because it is available again
        self._told |= {key: result | {"records": [], "aborted_transactions": False} for key, result in results.items()}
        listed = {f"{topic}-{partition}": result for (topic, partition), result in results.items()}
        return response | {"session_id": response.get("session_id", 0) > 0, "responses": listed}

    def _send(self, request: Message, version: int) -> Message:
        session = {"session_id": self._id, "session_epoch": self._epoch + request.get("skipped_epochs", 0)}
        request = {"replica_id": -1} | session | request
        response = self.client.ask(Api.FETCH, request, version, retries=False)
        if response["error_code"] == "NONE" and response["session_id"]:
            assert request["session_epoch"] == _OPEN or response["session_id"] == self._id, response
            self._id, self._epoch = response["session_id"], request["session_epoch"] + 1
        return response


class Sessions:
    def __init__(self, pair: Pair, topics: Topics) -> None:
        self._pair = pair
        self._rng = pair.rng
        self._topics = topics
        self._sessions = [_Session(client.with_own_connection()) for client in pair.clients]
        self._has_topic_ids = False
        self._isolation = 0
        self._members: dict[_Key, Topic] = {}
        self._ends: dict[str, int] = {}
        """The high watermarks of the partitions that had records in the last response."""

    def fetch(self) -> None:
        """Send an incremental fetch that advances in, adds and forgets some partitions, or none."""
        if not self._is_open():
            self.open()
            return
        rng, members = self._rng, self._members
        forgets = rng.choices((0.0, 0.3, 1.0), (20, 5, 1))[0]
        forgotten = [
            key for key, topic in members.items() if rng.random() < forgets or self._topics.current(topic).removal
        ]
        drawn = self._draw(rng.choice((0, 0, 1, 2)))
        forgotten += self._draw(rng.random() < 0.1)
        ends = {key: self._ends.get(f"{key.topic}-{key.partition}") for key in members}
        wanted = {key: {"fetch_offset": end} for key, end in ends.items() if end and rng.random() < 0.8}
        wanted |= {key: self._position(topic, key.partition) for key, topic in drawn.items()}
        self._members = {key: topic for key, topic in (members | drawn).items() if key not in forgotten}
        if rng.random() < 0.05:
            self._isolation ^= 1
        self._compare(
            {
                "topics": _topics(wanted if self._members else {}),
                "forgotten_topics_data": [_topic(key.topic, [key.partition]) for key in forgotten],
                "added": [key for key in drawn if key not in members],
            }
        )

    def open(self) -> None:
        """Replace the session, if there is one."""
        self._has_topic_ids, self._isolation = self._rng.random() < 0.6, self._rng.randrange(2)
        self._members = self._fetch_in_full(_OPEN)

    def close(self) -> None:
        """Close the session, and then try to use it."""
        self._fetch_in_full(_CLOSE)
        self._members = {}
        self._compare({})

    def misuse(self) -> None:
        """Send a request with a wrong id, epoch or version, which must leave the session as it is."""
        if not self._is_open():
            return
        rng = self._rng
        wrong_epoch = rng.choice(({"skipped_epochs": 1}, {"session_epoch": -2}, {"session_epoch": INT_MAX}))
        request = rng.choice(({"session_id": 0}, {"session_id": 123_456_789} | wrong_epoch, wrong_epoch, {}))
        if not request or rng.random() < 0.2:
            self._compare(request, self._pair.version(Api.FETCH, *_VERSIONS[not self._has_topic_ids]))
        else:
            forgotten = [_topic(key.topic, [key.partition]) for key in self._members]
            self._compare(request | {"forgotten_topics_data": forgotten})

    def disconnect(self) -> None:
        for session in self._sessions:
            session.client.close()

    def _is_open(self) -> bool:
        return bool(self._members) and all(session.client.is_connected for session in self._sessions)

    def _fetch_in_full(self, epoch: int) -> dict[_Key, Topic]:
        if not all(session.client.is_connected for session in self._sessions):
            self.disconnect()
        drawn = self._draw(self._rng.randrange(8))
        wanted = {key: self._position(topic, key.partition) for key, topic in drawn.items()}
        self._compare({"session_epoch": epoch, "topics": _topics(wanted)})
        return drawn

    def _draw(self, count: int) -> dict[_Key, Topic]:
        return {
            _Key(topic.id if self._has_topic_ids else topic.name, partition): topic
            for topic, partition in (self._topics.place() for _ in range(count))
            if not self._topics.current(topic).removal
        }

    def _position(self, topic: Topic, partition: int) -> Message:
        rng, end = self._rng, self._topics.current(topic).ends[partition]
        offset = rng.choices((end, rng.randint(0, end), end + 2), (5, 4, 1))[0]
        return {"fetch_offset": offset, "current_leader_epoch": INT_MAX if rng.random() < 0.04 else -1}

    def _compare(self, request: Message, version: int | None = None) -> None:
        pair = self._pair
        version = version or pair.version(Api.FETCH, *_VERSIONS[self._has_topic_ids])
        request = request | {"isolation_level": self._isolation}
        pair.trace(f"FETCH v{version} in a session {request}")
        kafka, raylog = (session.fetch(request, version) for session in self._sessions)
        pair.trace(f"    Kafka:  {kafka}")
        if raylog != kafka:
            pair.trace(f"    Raylog: {raylog}")
        deleted_ids = [topic.id for topic in self._members.values() if topic not in self._topics.live.values()]
        request |= {"deleted_ids": deleted_ids, "had_removal": False}
        pair.compare(Exchange(api=Api.FETCH, version=version, request=request, response=kafka), kafka, raylog)
        self._ends = {name: each["high_watermark"] for name, each in kafka["responses"].items() if each["records"]}


def _comparable(result: Message) -> Message:
    """``Logs`` compares the offsets beside an error, and a last stable offset below the log start offset."""
    if errors(result):
        return {"error_code": result["error_code"], "records": result["records"]}
    return first_batch(result) | {"last_stable_offset": max(result["last_stable_offset"], result["log_start_offset"])}


def _topics(wanted: dict[_Key, Message]) -> list[Message]:
    return [
        _topic(topic, [{"partition": key.partition, "partition_max_bytes": 1 << 20} | wanted[key] for key in keys])
        for topic, keys in groupby(wanted, lambda key: key.topic)
    ]


def _topic(topic: str | UUID, partitions: list[Message] | list[int]) -> Message:
    return {"topic" if isinstance(topic, str) else "topic_id": topic, "partitions": partitions}
