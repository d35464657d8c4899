"""The coordinator's side of transactions that have something in a source, with crashes and lost answers at every
request."""

import asyncio
import itertools
from types import SimpleNamespace
from typing import Any

import pytest
from kio.schema.errors import ErrorCode

from raylog.coordination.effects import EndInSource, Place
from raylog.coordination.transactions.coordinator import SourceDecided
from raylog.leader.links.transactions import CoordinatedTransactions
from raylog.leader.sources import Sources
from raylog.model.errors import RetryError
from raylog.model.links import Link, SourceProducer
from raylog.model.runtime.clock import SystemClock
from raylog.protocol.internal.coordination import ClientContext, JoinsInSource
from raylog.protocol.kafka.transactions import InitProducerIdResponse
from raylog.protocol.refusals import refused
from raylog.protocol.values import NO_THROTTLE
from raylog.source.transactions import SourceRefusal, SourceTransactions
from tests.unit.coordination.transactions.conftest import Driver

NAME = "payments"
CLIENT = ClientContext(client_id="", host="", api_version=4, partition_count=1)
ORDERS, BILLS = Place("orders", 0), Place("bills", 3)
INIT, ADD_PARTITIONS, ADD_GROUP, END = 22, 24, 25, 26


class Crash(BaseException):
    """The coordinator's process ends."""


class Kafka:
    """A source's coordinator, with Kafka's rules for clients from before KIP-890."""

    def __init__(self) -> None:
        self.producer_id, self.epoch, self.last_epoch = 9, -1, -1
        self.status = "Empty"
        self.parts: set[Any] = set()
        self.requests: list[int] = []
        self.unknown: set[str] = set()
        """Topics that it does not have."""
        self.fails: dict[int, tuple[type[BaseException], bool]] = {}
        """By the number of the request: the error, and whether the request takes effect before it."""

    def open(self, link: Link) -> Any:
        return SimpleNamespace(link=link, ask=self.ask, coordinator_of=self.coordinator_of)

    async def coordinator_of(self, *_: Any) -> int:
        return 1

    async def ask(self, request: Any, **_: Any) -> Any:
        error, is_done = self.fails.get(len(self.requests), (None, True))
        self.requests.append(request.__api_key__)
        answer = self._serve(request) if is_done else None
        await asyncio.sleep(0)
        if error is not None:
            raise error
        return answer

    def _serve(self, request: Any) -> Any:
        match request.__api_key__:
            case 22:
                code = self._init(request.producer_epoch)
                if code is ErrorCode.none:
                    return InitProducerIdResponse(
                        throttle_time=NO_THROTTLE,
                        error_code=code,
                        producer_id=self.producer_id,  # type: ignore[arg-type]
                        producer_epoch=self.epoch,  # type: ignore[arg-type]
                    )
            case 24:
                (asked,) = request.transactions
                topics = asked.topics
                code = self._fault(asked.producer_epoch)
                code = code or (
                    ErrorCode.unknown_topic_or_partition if {t.name for t in topics} & self.unknown else code
                )
                if code is ErrorCode.none:
                    self._begin({Place(topic.name, number) for topic in topics for number in topic.partitions})
            case 25:
                code = self._fault(request.producer_epoch)
                if code is ErrorCode.none:
                    self._begin({request.group_id})
            case _:
                code = self._end(request)
        return refused(request, code)

    def _init(self, epoch: int) -> ErrorCode:
        if epoch >= 0 and epoch == self.last_epoch:
            return ErrorCode.none
        if epoch >= 0 and epoch != self.epoch:
            return ErrorCode.producer_fenced
        self.last_epoch = epoch
        self.epoch += 1
        if self.epoch > 32_766:
            self.producer_id, self.epoch = self.producer_id + 1, 0
        self.status, self.parts = "Empty", set()
        return ErrorCode.none

    def _fault(self, epoch: int) -> ErrorCode:
        return ErrorCode.none if epoch == self.epoch else ErrorCode.producer_fenced

    def _begin(self, parts: set[Any]) -> None:
        self.parts = parts | (self.parts if self.status == "Ongoing" else set())
        self.status = "Ongoing"

    def _end(self, request: Any) -> ErrorCode:
        if request.producer_epoch != self.epoch:
            return ErrorCode.producer_fenced
        wanted = "CompleteCommit" if request.committed else "CompleteAbort"
        if self.status not in ("Ongoing", wanted):
            return ErrorCode.invalid_txn_state
        self.status = wanted
        return ErrorCode.none


class Own:
    """The coordinator here."""

    def __init__(self, driver: Driver) -> None:
        self.driver = driver
        self._tokens = itertools.count(1_000_000)

    async def ask(self, client: ClientContext, name: str, make_event: Any) -> Any:
        token = next(self._tokens)
        self.driver.handle(make_event(token))
        return self.driver.answer(token)


class Cluster:
    """Both coordinators, and who asks them."""

    def __init__(self, driver: Driver, kafka: Kafka, *links: Link) -> None:
        self.driver, self.kafka = driver, kafka
        self.sources = Sources(kafka.open)
        self.sources.configure(links or (Link(name="old", bootstrap="kafka:9092"),), 1)
        self.deciding = {link.name for link in self.sources.links()}
        """Links with topics that are not promoted yet."""
        self.transactions = CoordinatedTransactions(
            self.sources,
            Own(driver),  # type: ignore[arg-type]
            SystemClock(),
            decides=lambda link: link in self.deciding,
        )

    async def join(self, producer: tuple[int, int], what: Place | str, link: str = "old") -> SourceProducer:
        return await self.transactions.join(CLIENT, NAME, *producer, JoinsInSource(link, what))

    async def end(self, producer: tuple[int, int], **options: Any) -> Any:
        """The client ends its transaction, and asks again as clients do."""
        ended = self.driver.end(producer, **options)
        while self.driver.asked:
            await self.decide(self.driver.asked.pop(0))
        while self.driver.markers:
            self.driver.write_markers()
        return self.driver.answers[ended]

    async def decide(self, asked: EndInSource) -> None:
        source = SourceTransactions(self.sources.cluster("old"), SystemClock(), timeout_s=1)
        is_commit = await source.end(asked.transactional_id, asked.producer, is_commit=asked.is_commit)
        self.driver.handle(SourceDecided(asked.transactional_id, is_commit))

    def crash(self) -> Cluster:
        self.kafka.fails.clear()
        return Cluster(self.driver.crash(), self.kafka)


@pytest.fixture
def cluster(make_driver: Any) -> Cluster:
    return Cluster(make_driver(), Kafka())


@pytest.fixture
def make_driver() -> Any:
    from raylog.coordination.settings import TransactionSettings

    return lambda: Driver(TransactionSettings())


@pytest.mark.parametrize("raises_epoch", [False, True])
@pytest.mark.parametrize("is_commit", [False, True])
@pytest.mark.parametrize("is_done", [False, True])
async def test_both_clusters_end_alike_wherever_the_coordinator_crashes(
    make_driver: Any, raises_epoch: bool, is_commit: bool, is_done: bool
) -> None:
    """The second transaction is disturbed at each of its requests to the source."""
    for crash_at in itertools.count():
        cluster = Cluster(make_driver(), Kafka())
        producer = cluster.driver.producer()
        cluster.driver.add(producer, ORDERS, raises_epoch=raises_epoch)
        await cluster.join(producer, ORDERS)
        ended = await cluster.end(producer, raises_epoch=raises_epoch)
        producer = ended.producer_id, ended.producer_epoch
        cluster.kafka.fails[len(cluster.kafka.requests) + crash_at] = Crash, is_done
        try:
            cluster.driver.add(producer, ORDERS, BILLS, raises_epoch=raises_epoch)
            await cluster.join(producer, ORDERS)
            await cluster.join(producer, "readers")
            answer = await cluster.end(producer, raises_epoch=raises_epoch, is_commit=is_commit)
            has_crashed = False
        except Crash:
            has_crashed = True
            cluster = cluster.crash()
            if cluster.driver.status() == "Ongoing" and END not in cluster.kafka.requests[-1:]:
                await cluster.join(producer, ORDERS)
                await cluster.join(producer, "readers")
            answer = await cluster.end(producer, raises_epoch=raises_epoch, is_commit=is_commit)
        assert answer.error_code is ErrorCode.none, (crash_at, answer)
        assert answer.producer_epoch == producer[1] + raises_epoch
        outcome = "CompleteCommit" if is_commit else "CompleteAbort"
        assert cluster.driver.status() == cluster.kafka.status == outcome
        assert cluster.kafka.parts == {ORDERS, "readers"}
        if not has_crashed:
            assert crash_at > 2
            return


async def test_lost_answers_are_asked_for_again(cluster: Cluster) -> None:
    cluster.kafka.fails = {number: (RetryError, bool(number % 2)) for number in (0, 1, 3, 4, 6)}
    producer = cluster.driver.producer()
    cluster.driver.add(producer, ORDERS)
    await cluster.join(producer, ORDERS)
    assert (await cluster.end(producer)).error_code is ErrorCode.none
    assert cluster.kafka.status == cluster.driver.status() == "CompleteCommit"


async def test_partitions_that_come_together_are_added_together(cluster: Cluster) -> None:
    producer = cluster.driver.producer()
    places = [Place("orders", number) for number in range(50)]
    cluster.driver.add(producer, *places)
    joined = await asyncio.gather(*(cluster.join(producer, place) for place in places))
    assert len(set(joined)) == 1
    assert cluster.kafka.parts == set(places)
    assert cluster.kafka.requests == [INIT, ADD_PARTITIONS, ADD_PARTITIONS]


async def test_one_refusal_is_not_that_of_the_others(cluster: Cluster) -> None:
    cluster.kafka.unknown = {"gone"}
    producer = cluster.driver.producer()
    places = [ORDERS, Place("gone", 0), BILLS]
    cluster.driver.add(producer, *places)
    await cluster.join(producer, "readers")
    *_, refused, _ = joined = await asyncio.gather(
        *(cluster.join(producer, place) for place in places), return_exceptions=True
    )
    assert isinstance(refused, SourceRefusal) and refused.code is ErrorCode.unknown_topic_or_partition
    assert [isinstance(each, SourceProducer) for each in joined] == [True, False, True]


async def test_a_new_instance_is_introduced_and_an_older_one_is_fenced(cluster: Cluster) -> None:
    old = cluster.driver.producer()
    await cluster.transactions.introduce(CLIENT, NAME, *old)
    cluster.kafka._init(-1)  # one that is connected there
    cluster.driver.add(old, ORDERS)
    with pytest.raises(SourceRefusal) as refused:
        await cluster.join(old, ORDERS)
    assert refused.value.code is ErrorCode.producer_fenced
    await cluster.end(old, is_commit=False)
    new = cluster.driver.producer()
    await cluster.transactions.introduce(CLIENT, NAME, *new)
    asked = len(cluster.kafka.requests)
    cluster.driver.add(new, ORDERS)
    assert (await cluster.join(new, ORDERS)).producer_epoch == cluster.kafka.epoch
    assert cluster.kafka.requests[asked:] == [ADD_PARTITIONS]


async def test_a_source_that_is_away_keeps_clients_for_a_moment_alone(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raylog.leader.links.transactions._INTRODUCTION_S_MAX", 0.02)
    cluster.kafka.fails = dict.fromkeys(range(1_000), (RetryError, False))
    producer = cluster.driver.producer()
    await cluster.transactions.introduce(CLIENT, NAME, *producer)
    cluster.driver.add(producer, BILLS)  # which is this cluster's own
    assert cluster.driver.given(cluster.driver.end(producer)) == producer
    cluster.driver.write_markers()
    cluster.kafka.fails = {}
    cluster.driver.add(producer, ORDERS)
    await cluster.join(producer, ORDERS)
    assert cluster.kafka.status == "Ongoing"


async def test_a_source_that_decides_for_no_topic_any_more_is_not_asked(cluster: Cluster) -> None:
    """The old cluster may have been switched off, and the link still be there."""
    cluster.deciding.clear()
    await cluster.transactions.introduce(CLIENT, NAME, *cluster.driver.producer())
    assert not cluster.kafka.requests


async def test_epochs_that_run_out_in_the_source_are_nobodys_trouble(cluster: Cluster) -> None:
    cluster.kafka.epoch = 32_765
    producer = cluster.driver.producer()
    found = []
    for _ in range(3):
        cluster.driver.add(producer, ORDERS, raises_epoch=True)
        found.append((await cluster.join(producer, ORDERS))[1:])
        ended = await cluster.end(producer, raises_epoch=True)
        producer = ended.producer_id, ended.producer_epoch
    assert found == [(9, 32_766), (10, 0), (10, 1)]


async def test_links_with_one_source_are_one(make_driver: Any) -> None:
    links = [Link(name=name, bootstrap=bootstrap) for name, bootstrap in (("a", "x:1,y:1"), ("b", "y:1"), ("c", "z:1"))]
    cluster = Cluster(make_driver(), Kafka(), *links)
    assert cluster.sources.one_link_per_source(lambda _: True) == ("a", "c")
    producer = cluster.driver.producer()
    cluster.driver.add(producer, ORDERS, BILLS)
    assert await cluster.join(producer, ORDERS, "a") == await cluster.join(producer, BILLS, "b")
    with pytest.raises(SourceRefusal):
        await cluster.join(producer, "readers", "c")


async def test_a_transaction_that_ends_meanwhile_leaves_nothing_open_there(cluster: Cluster) -> None:
    producer = cluster.driver.producer()
    cluster.driver.add(producer, ORDERS)
    serve = cluster.kafka._serve

    def late(request: Any) -> Any:
        answer = serve(request)
        if request.__api_key__ == ADD_PARTITIONS:
            cluster.driver.end(producer, is_commit=False)
            cluster.driver.write_markers()
        return answer

    cluster.kafka._serve = late  # type: ignore[method-assign]
    with pytest.raises(SourceRefusal) as refused:
        await cluster.join(producer, ORDERS)
    assert refused.value.code is ErrorCode.invalid_txn_state
    assert cluster.kafka.status == "CompleteAbort"


def test_what_leaders_ask_for_comes_back_as_it_was() -> None:
    for asked in (JoinsInSource("old", ORDERS), JoinsInSource("old", 'a/group: "x"')):
        assert JoinsInSource.unpacked(asked.packed()) == asked
