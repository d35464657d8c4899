"""The topics and clients of a run, and the check that all of them make progress."""

import time
from collections.abc import Callable, Iterator, Sequence
from itertools import product
from random import Random
from typing import Self

from confluent_kafka.admin import AdminClient, NewTopic

from raylog.lab.clients.client import Client, Place
from raylog.lab.clients.consumers import Member
from raylog.lab.clients.producers import NumberedProducer
from raylog.lab.history.history import Part
from raylog.lab.history.journal import Journal
from raylog.lab.run import read_all
from raylog.lab.shapes import Steady, arrivals, zipf
from tests.chaos.mover import Mover
from tests.chaos.plans import Kind, Library
from tests.chaos.readers import AiokafkaGroup, Reader
from tests.chaos.resends import PlainProducer
from tests.chaos.short_lived import ProducerSeries, client_id

_PARTITIONS = 4
_RECORD_BYTES = 512
_RECOVERY_S_MAX = 240.0
_READ_S_MAX = 300.0
_POLL_INTERVAL_S = 0.1
_GROUP = "chaos-group"


def topics_of(wal: str) -> tuple[str, str]:
    """Return a WAL class's topics without and with transactions. Only the second may have gaps in its offsets."""
    return f"chaos-{wal}", f"chaos-{wal}-transactions"


def _partitions_of(*topics: str) -> list[Part]:
    return [Part(topic, index) for topic in topics for index in range(_PARTITIONS)]


class Workload:
    """Enter it to create the topics and start the clients. Leaving it stops them and journals the final logs."""

    def __init__(
        self,
        place: Place,
        journal: Journal,
        *,
        wals: Sequence[str],
        zones: Sequence[str],
        libraries: Sequence[Library],
        per_second: float,
        rng: Random,
    ) -> None:
        self._place = place
        self._journal = journal
        self._wals = wals
        self._zones = zones
        self._per_second = per_second
        self._rng = rng
        topics = [topic for wal in wals for topic in topics_of(wal)]
        self._partitions = _partitions_of(*topics)
        without_gaps = _partitions_of(*(topics_of(wal)[0] for wal in wals))
        self._aiokafka = AiokafkaGroup(place, journal, partitions=without_gaps, rng=self._new_rng())
        self._consumers = [
            *(Member(f"member-{number}", place, journal, group=_GROUP, topics=topics) for number in range(2)),
            Reader("reader", place, journal, partitions=self._partitions),
            self._aiokafka,
        ]
        self._producers = [one for wal in wals for one in (*self._long_lived(wal), *self._short_lived(wal, libraries))]
        self._movers = [self._mover(wal) for wal in wals]

    def __enter__(self) -> Self:
        self._create_topics()
        for client in (*self._consumers, *self._producers, *self._movers):
            client.start()
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type is not None:
            for client in (*self._consumers, *self._producers, *self._movers):
                client.stopping.set()
            return
        _stop([*self._movers, *self._producers])
        self._wait_until_read(self._aiokafka)
        _stop(self._consumers)
        # The other consumers got most records from the leaders' memory. This one gets them from the bucket.
        with Reader("late-reader", self._place, self._journal, partitions=self._partitions) as reader:
            self._wait_until_read(reader)
        read_all(self._place, self._journal, self._partitions, _READ_S_MAX)

    def wait_until_writable(self) -> None:
        """Wait until each partition has acknowledged a record that was sent after this call."""
        since, progress = self._journal.now(), self._journal.progress
        self.wait_for(
            "writes", lambda: [one for one in self._partitions if progress(one).acknowledged_sent_at <= since]
        )

    def wait_until_healthy(self) -> None:
        """Wait until each partition is written and read again, and until each WAL class has completed a new move."""
        since, progress = self._journal.now(), self._journal.progress
        self.wait_until_writable()
        goals = {partition: progress(partition).acknowledged for partition in self._partitions}
        self.wait_for("reads", lambda: [one for one, goal in goals.items() if progress(one).read < goal])
        self.wait_for(_GROUP, lambda: [one for one, goal in goals.items() if progress(one).read_by_group < goal])
        self.wait_for("moves", lambda: [mover.name for mover in self._movers if mover.last_move_ordered_at < since])

    def _wait_until_read(self, reader: Reader | AiokafkaGroup) -> None:
        progress, positions = self._journal.progress, reader.positions
        self.wait_for(reader.name, lambda: [one for one in positions if positions[one] <= progress(one).acknowledged])

    def wait_for(self, activity: str, pending: Callable[[], Sequence[object]]) -> None:
        """Wait until ``pending`` returns nothing, or until the run has an anomaly. A timeout is an anomaly."""
        deadline = self._journal.now() + _RECOVERY_S_MAX
        while (left := pending()) and not self._journal.odd:
            if self._journal.now() > deadline:
                names = ", ".join(map(str, left))
                self._journal.oddity(f"no progress: {activity} stalled for {_RECOVERY_S_MAX:.0f} s on {names}")
            time.sleep(_POLL_INTERVAL_S)

    def _create_topics(self) -> None:
        admin = AdminClient({"bootstrap.servers": self._place.bootstrap, "log_level": 0})
        for wal in self._wals:
            topics = [NewTopic(topic, _PARTITIONS, config={"raylog.wal": wal}) for topic in topics_of(wal)]
            for created in admin.create_topics(topics).values():
                created.result(60)
            self._journal.write("topic", name=topics_of(wal)[1], compacted=False, transactional=True)

    def _long_lived(self, wal: str) -> Iterator[Client]:
        topic, _ = topics_of(wal)
        for kind in ("idempotent-1", "idempotent-2", "plain"):
            rate = Steady(per_second=self._per_second)
            producer = (PlainProducer if kind == "plain" else NumberedProducer)(
                f"{topic}-{kind}",
                self._place,
                self._journal,
                partitions=_partitions_of(topic),
                arrivals=arrivals(rate, zipf(_PARTITIONS, 0), _RECORD_BYTES, self._new_rng()),
                is_idempotent=kind != "plain",
            )
            producer.settings["client.id"] = client_id(producer.name, self._zones, self._rng)
            yield producer

    def _short_lived(self, wal: str, libraries: Sequence[Library]) -> Iterator[Client]:
        """Yield a series of producers for each library, kind and zone."""
        ordinary, transactional = topics_of(wal)
        for library, kind, zones in product(libraries, Kind, [[zone] for zone in self._zones] or [[]]):
            yield ProducerSeries(
                "-".join((wal, library.name, kind, *zones)),
                self._place,
                self._journal,
                library=library,
                kind=kind,
                partitions=_partitions_of(transactional if kind is Kind.TRANSACTIONAL else ordinary),
                zones=zones,
                per_second=self._per_second,
                rng=self._new_rng(),
            )

    def _mover(self, wal: str) -> Mover:
        return Mover(
            self._place,
            self._journal,
            wal=wal,
            partitions=_partitions_of(*topics_of(wal)),
            switches_paths=wal == "object" and bool(self._zones),
            rng=self._new_rng(),
        )

    def _new_rng(self) -> Random:
        return Random(self._rng.random())


def _stop(clients: Sequence[Client]) -> None:
    for client in clients:
        client.stopping.set()
    for client in clients:
        client.stop()
