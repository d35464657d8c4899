"""A request to end a transaction in a link's source is retried until the source reports the outcome."""

import asyncio
import logging
from random import Random
from types import SimpleNamespace
from typing import Any

from kio.schema.errors import ErrorCode

from raylog.coordination.effects import EndInSource
from raylog.leader.coordinators.transaction_coordinators import end_in_source
from raylog.leader.sources import Sources
from raylog.model.errors import InvalidError, RetryError
from raylog.model.links import LINK, Link, SourceProducer
from raylog.protocol.refusals import refused
from tests.harness.clocks import ManualClock, everybody_runs

OLD = Link(name="old", bootstrap="kafka:9092")
ASKED = EndInSource("payments", SourceProducer("old", 9, 3), is_commit=True)


class Source:
    """A source whose coordinator returns the given responses in order."""

    def __init__(self, *answers: ErrorCode | Exception) -> None:
        self.answers = list(answers)

    def open(self, link: Link) -> Any:
        return SimpleNamespace(link=link, ask=self.ask, coordinator_of=self.coordinator_of, forget_coordinator=print)

    async def coordinator_of(self, *_: Any) -> int:
        return 1

    async def ask(self, request: Any, **_: Any) -> Any:
        answer = self.answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return refused(request, answer)


class Peers:
    """Peers whose routing table has a single, linked topic."""

    def __init__(self, link: str = "old") -> None:
        self._topic = SimpleNamespace(configs={LINK: link})

    async def routes_after(self, version: int, timeout_s: float) -> Any:
        return SimpleNamespace(topics={"orders": self._topic})


async def ends(sources: Sources, clock: ManualClock, link: str = "old") -> bool:
    logger = logging.LoggerAdapter(logging.getLogger("raylog.test"), {})
    context: Any = SimpleNamespace(sources=sources, peers=Peers(link), clock=clock, rng=Random(1), logger=logger)
    return await end_in_source(context, ASKED)


async def test_the_request_is_retried_until_there_is_an_outcome() -> None:
    away, forbidden = RetryError("It is away."), InvalidError("The link's user may not log in.")
    source = Source(away, ErrorCode.coordinator_load_in_progress, forbidden, ErrorCode.not_coordinator, ErrorCode.none)
    sources = Sources(source.open)
    sources.configure([OLD], 1)
    assert await ends(sources, ManualClock())
    assert not source.answers


async def test_nothing_is_decided_before_the_links_are_known() -> None:
    sources, clock = Sources(Source(ErrorCode.none).open), ManualClock()
    asking = asyncio.ensure_future(ends(sources, clock))
    await everybody_runs()
    assert clock.now_s > ManualClock().now_s and not asking.done()
    sources.configure([OLD], 1)
    assert await asking


async def test_a_transaction_whose_link_was_deleted_is_aborted() -> None:
    sources = Sources(Source().open)
    sources.configure([], 1)
    assert not await ends(sources, ManualClock())


async def test_a_transaction_is_aborted_if_its_source_is_unavailable_and_has_no_linked_topics() -> None:
    sources = Sources(Source(*[InvalidError("Its broker is somebody else by now.")] * 3).open)
    sources.configure([OLD], 1)
    assert not await ends(sources, ManualClock(), link="another")
