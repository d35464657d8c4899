"""The client's side of a fetch session (KIP-227), which checks responses as strictly as the Java client does."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import groupby
from typing import Any, NamedTuple
from uuid import UUID

from tests.sim.kafka import FETCH_BY_NAME, Api, Part, part_of

_NO_SESSION, _NEW_SESSION = -1, 0


class Position(NamedTuple):
    """What a consumer requests of one partition."""

    topic_id: UUID | None
    """None if the consumer fetches by name."""
    offset: int
    leader_epoch: int
    max_bytes: int


def is_throttled(response: Any) -> bool:
    """Return whether a quota has emptied the response, which then says nothing about the partitions."""
    return not response.responses and bool(getattr(response, "throttle_time", None))


class Session:
    def __init__(self, api: Api, *, is_wanted: bool) -> None:
        """Unless a session ``is_wanted``, every request is a full fetch."""
        self.api = api
        self.has_topic_ids = api > FETCH_BY_NAME
        self._id = 0
        self._epoch = self._first_epoch = _NEW_SESSION if is_wanted else _NO_SESSION
        self._sent: dict[Part, Position] = {}

    @property
    def is_incremental(self) -> bool:
        return self._epoch > 0

    def restart(self) -> None:
        """Make the next request a full fetch, which closes the current session."""
        self._epoch = self._first_epoch

    def request(self, positions: Mapping[Part, Position]) -> dict[str, Any]:
        """Return the fields of the next request that state these positions."""
        before = self._sent if self.is_incremental else {}
        self._sent = dict(positions)
        changed = ((part, at, self._partition(part, at)) for part, at in positions.items() if at != before.get(part))
        forgotten = (
            (part, at, part.index)
            for part, at in before.items()
            if part not in positions or positions[part].topic_id != at.topic_id
        )
        return {
            "session_id": self._id,
            "session_epoch": self._epoch,
            "topics": tuple(self._topics("FetchTopic", changed)),
            "forgotten_topics_data": tuple(self._topics("ForgottenTopic", forgotten)),
        }

    def results(self, response: Any) -> dict[Part, Any]:
        """Check a response without a session error, advance the session, and return the partitions' results."""
        parts = {(at.topic_id or part.topic, part.index): part for part, at in self._sent.items()}
        results = {}
        for topic in response.responses:
            for result in topic.partitions:
                key = topic.topic_id if self.has_topic_ids else topic.topic, result.partition_index
                assert key in parts, f"a Fetch response has {key} twice, or without a request for it"
                results[parts.pop(key)] = result
        is_whole = not parts or is_throttled(response)
        assert self.is_incremental or is_whole, f"a full Fetch response lacks {list(parts.values())}"
        session_id = getattr(response, "session_id", 0)
        assert self._epoch == _NEW_SESSION or session_id in (0, self._id), "a Fetch response has another session's id"
        self._id, self._epoch = session_id, self._epoch + 1 if session_id else self._first_epoch
        return results

    def _partition(self, part: Part, at: Position) -> Any:
        return part_of(
            self.api,
            "FetchPartition",
            partition=part.index,
            fetch_offset=at.offset,
            current_leader_epoch=at.leader_epoch,
            partition_max_bytes=at.max_bytes,
        )

    def _topics(self, kind: str, entries: Iterable[tuple[Part, Position, Any]]) -> Iterator[Any]:
        """Keep the partitions' order. As with real clients, a request may therefore list a topic several times."""
        for (name, topic_id), own in groupby(entries, lambda entry: (entry[0].topic, entry[1].topic_id)):
            yield part_of(self.api, kind, topic=name, topic_id=topic_id, partitions=tuple(each for *_, each in own))
