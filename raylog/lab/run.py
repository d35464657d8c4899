"""Runs an experiment: starts its clusters, creates topics, applies load, and samples the cluster every second.

While the load runs, the experiment's *events* are executed on schedule. An event is an action such as killing a node,
adding one or promoting a link. Finally, new consumers reread every record, so that the history checker can compare what
the clients saw with what the partitions hold.

A run's only output is its *journal*, a file of JSON lines that records the clients' requests and responses, the events
and the samples. raylog/lab/measure.py computes the figures from it.
"""

import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final, Self

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

from raylog.client.cluster import Cluster
from raylog.client.offsets import begin_and_end
from raylog.lab.clients.client import Place
from raylog.lab.clients.consumers import Member, found_of, part_of
from raylog.lab.clients.producers import NumberedProducer, TransactionalProducer
from raylog.lab.course import EventExecutor, LabCluster, MoveIn, MoveOut, source_server
from raylog.lab.experiment import Event, Experiment, LocalCluster, Writes
from raylog.lab.history.history import Part
from raylog.lab.history.journal import Journal
from raylog.lab.live import Display
from raylog.lab.local_cluster import LocalLab, RunningLab
from raylog.lab.servers.kafka_server import missing_tools
from raylog.lab.shapes import arrivals, zipf
from raylog.lab.topics import experiment_topics, partitions_of
from raylog.lab.watch import Watch, observer
from raylog.model.errors import InvalidError, RaylogError
from raylog.model.runtime.clock import Random

WARM_UP_S: Final = 5.0
"""Seconds of load before the measured part begins, in which clients find the cluster and Python warms up."""
_BOUNDS_S_MAX = 60.0
_GROUP = "last-reading"
_END_S_MAX = 180.0
ExecuteEvent = Callable[[Event, Callable[[], None]], None]
"""Executes an event, invoking the callback when leaders stop without a handover. Raises RaylogError."""
_CATCH_UP_S_MAX: Final = 120.0
_READ_S_MAX: Final = 300.0
_POLL_INTERVAL_S: Final = 0.2


def members_of(experiment: Experiment, place: Place, journal: Journal) -> list[Member]:
    return [
        Member(
            f"load-{number}-member-{member}",
            place,
            journal,
            group=f"raylog-lab-{experiment.name}-{number}",
            topics=experiment.topics_named(load.topics).names,
        )
        for number, load in enumerate(experiment.loads)
        for member in range(load.members)
    ]


def producers_of(experiment: Experiment, place: Place, journal: Journal) -> list[NumberedProducer]:
    """Create the experiment's producers, dividing each load's rate equally among its producers."""
    rng = Random(experiment.seed)
    made: list[NumberedProducer] = []
    for number, load in enumerate(experiment.loads):
        partitions = partitions_of(experiment.topics_named(load.topics))
        shares = zipf(len(partitions), load.skew)
        records = partial(
            arrivals, load.shape, shares, load.record_bytes, producers=load.producers, warm_up_s=WARM_UP_S
        )
        make = TransactionalProducer if load.writes is Writes.TRANSACTIONAL else NumberedProducer
        made += [
            make(
                f"load-{number}-producer-{producer}",
                place,
                journal,
                partitions=partitions,
                arrivals=records(Random(rng.random())),
                is_idempotent=load.writes is not Writes.PLAIN,
                linger_ms=load.linger_ms,
            )
            for producer in range(load.producers)
        ]
    return made


def read_all(
    place: Place, journal: Journal, partitions: Sequence[Part], seconds_max: float, *, event: str = "log"
) -> None:
    """Consume the partitions from start to end, so that the history checker knows their final contents.

    Each partition's records are written to the journal as one entry, whose type is given by the argument ``event``.
    Read errors and timeouts are recorded as anomalies.
    """
    found: dict[Part, list[tuple[int, str, int]]] = {partition: [] for partition in partitions}
    starts: dict[Part, int] = {}
    consumer = _consumer(place)
    try:
        bounds = begin_and_end(Cluster(bootstrap=place.bootstrap, timeout_s=_BOUNDS_S_MAX), partitions)
        starts = {partition: bounds[partition][0] for partition in partitions}
        consumer.assign([TopicPartition(*partition, start) for partition, start in starts.items()])
        deadline = journal.now() + seconds_max
        left = {partition for partition, start in starts.items() if bounds[partition][1] > start}
        while left:
            if journal.now() > deadline:
                journal.oddity(f"the logs could not be read to their ends in {seconds_max:.0f} s")
                break
            for message in consumer.consume(1000, timeout=0.5):
                partition = part_of(message)
                if error := message.error():
                    if error.code() != KafkaError._PARTITION_EOF:
                        raise KafkaException(error)
                    next_offset = message.offset() or 0
                else:
                    record = found_of(message)
                    found[partition].append(record)
                    next_offset = record[0] + 1
                if next_offset >= bounds[partition][1]:
                    left.discard(partition)
    except (KafkaException, RaylogError) as error:
        journal.oddity(f"the logs could not be read to their ends: {error}")
    finally:
        consumer.close()
    for partition, log in found.items():
        journal.write(event, **partition.in_journal, start=starts.get(partition, 0), cluster=place.cluster, found=log)


def _consumer(place: Place) -> Consumer:
    own = {"group.id": _GROUP, "enable.auto.commit": False, "auto.offset.reset": "error", "log_level": 0}
    return Consumer({"bootstrap.servers": place.bootstrap, "enable.partition.eof": True, **own})


class EventScheduler:
    """Executes an experiment's events on schedule, each in its own thread because some are long-running.

    Enter the context when the load starts. Exiting waits for events in progress and skips the rest.
    """

    def __init__(
        self,
        events: Sequence[Event],
        strike: ExecuteEvent,
        journal: Journal,
        say: Callable[[str], None],
        wait_for_turn: Callable[[Event], None] = lambda _: None,
    ) -> None:
        """Prepare one thread for each of an experiment's ``events``.

        At the event's time, the thread calls ``wait_for_turn``, which blocks until the event's prerequisites have
        completed, and then ``strike``, which executes it. If either raises an exception, the event is recorded as
        failed.
        """
        self._events = events
        self._strike = strike
        self._journal = journal
        self._say = say
        self._wait_for_turn = wait_for_turn
        self._ended = threading.Event()
        self._threads = [threading.Thread(target=self._run, args=(event,), daemon=True) for event in events]

    def __enter__(self) -> Self:
        self._began = self._journal.now()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._ended.set()
        for event, thread in zip(self._events, self._threads, strict=True):
            thread.join(_END_S_MAX)
            if thread.is_alive():
                message = f"'{event.label}' did not finish in time"
                self._say(message)
                self._journal.oddity(message)

    def _run(self, event: Event) -> None:
        if self._ended.wait(max(self._began + event.at_s - self._journal.now(), 0.0)):
            return
        at = self._journal.now()
        failure = ""
        blows: list[float] = []
        try:
            self._wait_for_turn(event)
            at = self._journal.now()
            self._say(event.label)
            self._strike(event, lambda: blows.append(round(self._journal.now(), 3)))
        except Exception as error:  # noqa: BLE001  (recorded as the event's failure)
            message = str(error) if isinstance(error, RaylogError | OSError) else ""
            failure = message or repr(error)  # an empty string would mean success
            self._say(f"'{event.label}' failed: {failure}")
        self._journal.write(
            "struck",
            at=round(at, 3),
            ended=round(self._journal.now(), 3),
            kind=event.kind.value,
            label=event.label,
            blows=blows,
            failure=failure,
        )


def run(experiment: Experiment, folder: Path, journal: Journal, display: Display) -> None:
    """Run the experiment and record it in the journal. Raises RaylogError when it cannot be run, or is ended early."""
    if (experiment.moves_from == "kafka" or experiment.moves_out) and (sentence := missing_tools()):
        raise InvalidError(sentence)
    spec = experiment.cluster
    cluster = LocalLab(spec, folder, display.say) if isinstance(spec, LocalCluster) else RunningLab(spec)
    with cluster, _course(experiment, cluster, folder, journal) as course:
        is_running = isinstance(cluster, RunningLab)
        with experiment_topics(experiment, course.place, journal, display.pause, display.say, are_deleted=is_running):
            partitions = partitions_of(*experiment.topics)
            observe = observer(cluster.bootstrap, has_links=bool(experiment.moves_from))
            with Watch(journal, observe, cluster.counts, display.refresh) as watch:
                display.watch(watch, journal)
                _load(experiment, course, journal, display)
            display.say(f"reading {len(partitions)} partitions from start to end")
            read_all(course.place, journal, partitions, _READ_S_MAX)
            if course.source is not None:
                read_all(course.source, journal, partitions, _READ_S_MAX, event="source-log")


def _course(experiment: Experiment, cluster: LabCluster, folder: Path, journal: Journal) -> EventExecutor:
    if experiment.moves_from:
        topics = [name for topics in experiment.topics for name in topics.names]
        return MoveIn(cluster, source_server(experiment.moves_from, folder), topics)
    return MoveOut(cluster, folder, journal) if experiment.moves_out else EventExecutor(cluster)


def _load(experiment: Experiment, course: EventExecutor, journal: Journal, display: Display) -> None:
    members = members_of(experiment, course.place, journal)
    producers = producers_of(experiment, course.place, journal)
    course.clients = [*producers, *members]
    with ExitStack() as reading:
        for member in members:
            reading.enter_context(member)
        with ExitStack() as writing:
            for producer in producers:
                writing.enter_context(producer)
            display.say("warming up")
            display.pause(WARM_UP_S)
            journal.write("began")
            display.begin(journal.now(), experiment.seconds)
            with EventScheduler(experiment.events, course.execute, journal, display.say, course.wait_for_turn):
                try:
                    display.pause(experiment.seconds)
                except BaseException:
                    course.cut_short()
                    raise
            journal.write("ended")
            display.say("the load has ended; waiting for outstanding acknowledgements")
        read = [experiment.topics_named(load.topics) for load in experiment.loads if load.members]
        display.say("waiting for the groups to catch up")
        wait_until_read(partitions_of(*read), journal, display.pause)


def wait_until_read(partitions: Sequence[Part], journal: Journal, pause: Callable[[float], None]) -> None:
    """Wait until a consumer group has read each partition's acknowledged records. A timeout is recorded as an
    anomaly."""
    deadline = journal.now() + _CATCH_UP_S_MAX
    while left := [one for one in partitions if _is_behind(journal, one)]:
        if journal.now() > deadline:
            journal.oddity(f"a group did not catch up on {left[0]} within {_CATCH_UP_S_MAX:.0f} s after the load ended")
            return
        pause(_POLL_INTERVAL_S)


def _is_behind(journal: Journal, partition: Part) -> bool:
    progress = journal.progress(partition)
    return progress.read_by_group < progress.acknowledged
