"""Detects that a topic was deleted and created again, which makes a reader's offsets meaningless.

librdkafka addresses topics by name. A topic id is never reused (KIP-516), so if a name has the same id before and after
a request, that request reached the intended topic.
"""

import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from raylog.client.cluster import Cluster
from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import TopicId

if TYPE_CHECKING:
    from confluent_kafka.admin import TopicDescription

_PAUSE_S: Final = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicIdentity:
    name: str
    topic_id: TopicId

    @classmethod
    def of(cls, description: TopicDescription) -> TopicIdentity:
        given: Any = description.topic_id  # the type stubs lack its methods
        halves = given.get_most_significant_bits(), given.get_least_significant_bits()
        topic_id = UUID(bytes=b"".join(half.to_bytes(8, signed=True) for half in halves))
        return cls(name=description.name, topic_id=TopicId(topic_id))

    @classmethod
    def fetch(cls, cluster: Cluster, name: str) -> TopicIdentity:
        """Identify the topic that has this name now. Raises InvalidError if there is none, and may raise RetryError."""
        from confluent_kafka import TopicCollection

        description = cluster.request_one(
            lambda: cluster.admin.describe_topics(TopicCollection([name]), request_timeout=cluster.attempt_s)[name],
            f"Topic '{name}'",
        )
        return cls.of(description)

    def check(self, cluster: Cluster, *, retry_s: float = 0.0) -> None:
        """Raise InvalidError if the topic has been deleted, even if a new topic has its name. Raises RetryError if the
        cluster is still unavailable after ``retry_s``."""
        give_up_s = time.monotonic() + retry_s
        while True:
            try:
                self.check_id(self.fetch(cluster, self.name).topic_id)
                return
            except RetryError:
                if time.monotonic() >= give_up_s:
                    raise
                time.sleep(_PAUSE_S)

    def check_id(self, current: TopicId) -> None:
        """Raise InvalidError unless ``current``, the id that the name has now, is this topic's."""
        if current != self.topic_id:
            raise InvalidError(
                f"Topic '{self.name}' was deleted and created again, so its earlier offsets no longer apply: start "
                "again to read the new topic."
            )
