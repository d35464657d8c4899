"""Steps of clients that close their connection, or only its sending side, immediately after a request.

Kafka does not read on before it has responded, so it always handles such a request. Timing would decide the fate of
further requests behind it.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace

from tests.differential.client import TIMEOUT_MS, Client, attempts
from tests.differential.groups import Groups, fetch_request
from tests.differential.logs import end_offset
from tests.differential.messages import Api, Message, errors, first, mapped
from tests.differential.pair import Diverged, Pair
from tests.differential.producers import Producers
from tests.differential.topics import Topics


class ClosingClients:
    """A request whose response is not read follows a similar one that succeeded, so it must take effect too."""

    def __init__(
        self, pair: Pair, topics: Topics, producers: Producers, groups: Groups, steps: Sequence[Callable[[], None]]
    ) -> None:
        """``steps`` are those that may run on half-closed connections."""
        self._pair = pair
        self._rng = pair.rng
        self._topics = topics
        self._producers = producers
        self._groups = groups
        self._steps = steps

    def half_close(self) -> None:
        with self._pair.half_closing():
            self._rng.choice(self._steps)()

    def produce_and_close(self) -> None:
        topic, partition = self._topics.place()
        topic, version = self._topics.current(topic), self._pair.version(Api.PRODUCE)
        accepted = last = self._producers.batch(topic)
        if self._rng.random() < 0.5:
            producer = self._pair.write(Api.INIT_PRODUCER_ID, {"transactional_id": None})
            accepted = replace(last, producer_id=producer["producer_id"], epoch=producer["producer_epoch"], sequence=0)
            last = replace(accepted, sequence=len(accepted.records))
        if not self._producers.send(topic, partition, accepted, version=version):
            return
        request = {
            "acks": self._rng.choice((-1, -1, 1, 0)),
            "timeout": TIMEOUT_MS,
            "topic_data": [topic.key | {"partition_data": [{"index": partition, "records": last}]}],
        }
        topic.appended(partition, topic.ends[partition], last)
        end = topic.ends[partition]
        self._send_and_close(Api.PRODUCE, request, version, lambda client: end_offset(client, topic, partition) >= end)

    def commit_and_close(self) -> None:
        group, version = self._rng.choice(self._groups.all), self._pair.version(Api.OFFSET_COMMIT)
        accepted = self._groups.commit_request(group)
        if errors(self._pair.write(Api.OFFSET_COMMIT, accepted, version)):
            return
        offset = (first(accepted, "committed_offset") + 1) % 999
        request = mapped(accepted, lambda field, value: offset if field == "committed_offset" else value)
        wanted = [{"name": first(request, "name"), "partition_indexes": [first(request, "partition_index")]}]

        def is_committed(client: Client) -> bool:
            return first(client.ask(Api.OFFSET_FETCH, fetch_request(group, wanted), 9), "committed_offset") == offset

        self._send_and_close(Api.OFFSET_COMMIT, request, version, is_committed)

    def _send_and_close(self, api: Api, request: Message, version: int, has_effect: Callable[[Client], bool]) -> None:
        pair, is_first_request = self._pair, self._rng.random() < 0.5
        pair.trace(f"{api.name} v{version}, the {'only' if is_first_request else 'last'} of its connection {request}")
        pair.comparisons += 1
        for client in pair.clients:
            if is_first_request:
                client.close()
            client.send_and_close(api, request, version)
            if not any(has_effect(client) for _ in attempts()):
                pair.report(f"{api.name} v{version}: {client.name} has dropped the request of a client that closed")
                raise Diverged
