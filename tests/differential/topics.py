"""Steps that create, change and delete topics."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from uuid import UUID

from tests.differential.batches import Batch
from tests.differential.client import TIMEOUT_MS
from tests.differential.messages import Api, Message, errors, first
from tests.differential.pair import TOPIC_RESOURCE, Pair
from tests.differential.settings import KEEP_EVERYTHING, SEGMENT_PER_BATCH, boundary_settings, effective_settings

_TOPIC_OVERRIDE = 1
_SET, _DELETE, _APPEND, _SUBTRACT = range(4)
_BOUNDARIES = boundary_settings()


@dataclass(kw_only=True, eq=False)
class Topic:
    """A topic from its creation on. Requests may still name it after it was deleted, or replaced under its name."""

    name: str
    id: UUID
    partitions: int
    settings: dict[str, str]
    times: str
    """Which timestamps its records get: "ordinary", "backfill" (old ones first), "odd" or "none"."""
    ends: Counter[int] = field(default_factory=Counter)
    """For each partition, the offset after the last acknowledged record."""
    was_recompressed: bool = False
    """If so, its batches may have other sizes in Kafka."""
    removal: dict[str, str] = field(default_factory=dict)
    """The settings under which records were last removed, if any. The two logs may differ from then on."""

    @property
    def can_remove(self) -> bool:
        return SEGMENT_PER_BATCH.items() <= self.settings.items()

    @property
    def key(self) -> Message:
        """The fields that identify it in any request."""
        return {"name": self.name, "topic": self.name, "topic_id": self.id}

    def appended(self, partition: int, base_offset: int, batch: Batch) -> None:
        self.ends[partition] = base_offset + len(batch.records)
        self.was_recompressed |= "compression.type" in self.settings


class Topics:
    def __init__(self, pair: Pair) -> None:
        self._pair = pair
        self._rng = pair.rng
        self.live: dict[str, Topic] = {}
        self._deleted: list[Topic] = []
        self._names = [f"topic-{number}{pair.suffix}" for number in range(pair.rng.randint(1, 3))]
        self._empty = f"empty{pair.suffix}"
        """A topic without records, on which any setting is harmless."""
        self._create(self._empty, 1, {})
        for name in self._names:
            self.create(name)

    def place(self) -> tuple[Topic, int]:
        """Draw a partition, which now and then does not exist."""
        rng = self._rng
        if self._deleted and (not self.live or rng.random() < 0.04):
            old = rng.choice(self._deleted)
            return old, 0
        topic = rng.choice(list(self.live.values()))
        return topic, rng.choice((-1, topic.partitions)) if rng.random() < 0.03 else rng.randrange(topic.partitions)

    def current(self, topic: Topic) -> Topic:
        """Return the topic that has this one's name now."""
        return self.live.get(topic.name, topic)

    def create(self, name: str = "") -> None:
        rng = self._rng
        partitions = rng.choice((1, 1, 2, 3) if name else (-2, -1, 0, 1, 2, 2))
        name = name or rng.choice(self._names)
        settings = KEEP_EVERYTHING | effective_settings(rng) | (SEGMENT_PER_BATCH if rng.random() < 0.6 else {})
        times = rng.choice(("ordinary", "backfill", "backfill", "backfill", "odd", "odd", "none"))
        if topic_id := self._create(name, partitions, settings):
            self.live[name] = Topic(name=name, id=topic_id, partitions=abs(partitions), settings=settings, times=times)

    def delete(self) -> Topic | None:
        """Try to delete a topic, and return it if that succeeded."""
        topic, _ = self.place()
        named = self._rng.choice(({"name": topic.name}, {"topic_id": topic.id}))
        request = {"topics": [named], "topic_names": [topic.name], "timeout": TIMEOUT_MS}
        if errors(self._pair.write(Api.DELETE_TOPICS, request)):
            return None
        self._deleted.append(self.live.pop(topic.name))
        self._pair.await_metadata()
        return self._deleted[-1]

    def add_partitions(self) -> None:
        topic = self.current(self.place()[0])
        count, is_trial = self._rng.randint(0, 3), self._rng.random() < 0.2
        wanted = {"name": topic.name, "count": count, "assignments": None}
        request = {"topics": [wanted], "timeout": TIMEOUT_MS, "validate_only": is_trial}
        if not errors(self._pair.write(Api.CREATE_PARTITIONS, request)) and not is_trial:
            topic.partitions = count
            self._pair.await_metadata()
        self._describe(topic.name)

    def describe(self) -> None:
        self._describe(self.place()[0].name)

    def alter(self) -> None:
        topic = self.current(self.place()[0])
        self.configure(topic, effective_settings(self._rng) | (SEGMENT_PER_BATCH if topic.can_remove else {}))

    def configure(self, topic: Topic, settings: Mapping[str, str]) -> None:
        api = self._rng.choice((Api.ALTER_CONFIGS, Api.INCREMENTAL_ALTER_CONFIGS))
        sent = {**topic.settings, **settings} if api is Api.ALTER_CONFIGS else settings
        if self._alter(api, topic.name, _entries(sent)):
            topic.settings |= settings

    def try_boundaries(self) -> None:
        rng = self._rng
        for name, value in rng.sample(_BOUNDARIES, 10):
            request = _resource(self._empty, _entries({name: value})) | {"validate_only": True}
            self._pair.read(Api.ALTER_CONFIGS, request)
        name, value = rng.choice(_BOUNDARIES)
        operation = rng.choice((_SET, _SET, _SET, _DELETE, _APPEND, _SUBTRACT))
        change = {"name": name, "value": value, "config_operation": operation}
        if self._alter(Api.INCREMENTAL_ALTER_CONFIGS, self._empty, [change]):
            self._pair.read(Api.DESCRIBE_CONFIGS, _resource(self._empty, []), view=_settings_by_name)

    def try_creation(self) -> None:
        """Validate a topic of which one property is unusual."""
        rng = self._rng
        unusual = (
            {"name": rng.choice(("", ".", "..", "a b", "é", "x" * 249, "x" * 250, self._empty.replace(".", "_")))},
            {"num_partitions": rng.choice((-2, -1, 0))},
            {"replication_factor": rng.choice((-2, -1, 0))},
            {"configs": _entries(dict(rng.sample(_BOUNDARIES, 2)))},
            {"configs": [{"name": rng.choice(("retention.ms", "unknown")), "value": rng.choice((None, "1"))}]},
        )
        topic = {"name": "trial", "num_partitions": 1, "replication_factor": 1} | rng.choice(unusual)
        request = {"topics": [topic], "timeout": TIMEOUT_MS, "validate_only": True}
        version = self._pair.version(Api.CREATE_TOPICS, high=6)  # later ones have a made-up topic id
        self._pair.read(Api.CREATE_TOPICS, request, version, _settings_by_name)

    def _alter(self, api: Api, name: str, changes: list[Message]) -> bool:
        if errors(self._pair.write(api, _resource(name, changes))):
            return False
        self._pair.await_metadata()
        return True

    def _create(self, name: str, partitions: int, settings: Mapping[str, str]) -> UUID | None:
        topic = {"name": name, "num_partitions": partitions, "replication_factor": 1, "configs": _entries(settings)}
        request = {"topics": [topic], "timeout": TIMEOUT_MS}
        if errors(self._pair.write(Api.CREATE_TOPICS, request, view=_settings_by_name)):
            return None
        self._pair.await_metadata()
        return first(self._describe(name), "topic_id")

    def _describe(self, name: str) -> Message:
        def without_brokers(response: Message) -> list[Message]:
            return [topic | {"partitions": len(topic["partitions"])} for topic in response["topics"]]

        version = self._pair.version(Api.METADATA, 10)
        return self._pair.read(Api.METADATA, {"topics": [{"name": name}]}, version, without_brokers)


def _entries(settings: Mapping[str, str]) -> list[Message]:
    return [{"name": name, "value": value} for name, value in settings.items()]


def _resource(name: str, changes: list[Message]) -> Message:
    resource = {"resource_type": TOPIC_RESOURCE, "resource_name": name, "configuration_keys": None}
    return {"resources": [resource | {"configs": changes}]}


def _settings_by_name(response: Message) -> Message:
    """The sources of defaults are left out, because the two brokers' own settings differ."""
    (topic,) = response.get("topics") or response["results"]
    settings = {
        entry["name"]: entry | {"config_source": entry["config_source"] == _TOPIC_OVERRIDE}
        for entry in topic.get("configs") or ()
    }
    return topic | {"configs": settings}
