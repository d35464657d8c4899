"""The environment that a run's clusters share: the loop, network, storage, faults and operator's tools."""

import asyncio
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from random import Random
from typing import Any

from raylog.backup.check import Report, check_bucket
from raylog.lab.history.history import History
from raylog.model.errors import RetryError
from raylog.storage.stores.branch_store import BranchStore
from raylog.storage.stores.store_url import open_store, opened
from tests.harness.clocks import LoopClock
from tests.sim.combined.configuration import common_limits
from tests.sim.combined.deployment import Deployment
from tests.sim.combined.features import Feature, Features
from tests.sim.combined.places import Place, Places
from tests.sim.combined.terminal import Recovery, Terminal
from tests.sim.loop import SimLoop
from tests.sim.network import SimNetwork
from tests.sim.trace import Trace

_ATTEMPTS = 4


class Violation(Exception):
    """The product violated a guarantee, and the run cannot continue."""


class Environment:
    def __init__(self, seed: str, features: Features) -> None:
        self.seed = seed
        self.rng = Random(f"{seed}/operator")
        self.features = features
        self.limits = common_limits(features)
        self.trace = Trace()
        self.loop = SimLoop(Random(f"{seed}/loop"), self.trace)
        self.clock = LoopClock(self.loop)
        self.network = SimNetwork(self.loop, Random(f"{seed}/network"), self.trace)
        self.places = Places(self.loop, seed, self.trace, skew_s=features.store_skew_s)
        self.terminal = Terminal(
            self.loop, Random(f"{seed}/terminal"), self.trace, self.places, interrupts=Feature.INTERRUPTIONS in features
        )
        self.history = History()
        """Used only to record responses that clients should never receive."""
        self.deployments: list[tuple[str, Deployment]] = []
        """Every deployment that was configured correctly, with the name of its site. None of their roles may crash."""
        self.healers: list[Callable[[], None]] = []
        """Each ends the faults of one cluster."""
        self._names = itertools.count(1)

    @property
    def now_s(self) -> float:
        return self.loop.time()

    @property
    def tools(self) -> dict[str, Any]:
        return {"clock": self.clock, "rng": self.rng}

    def new_name(self) -> str:
        return f"c{next(self._names)}"

    def new_bucket(self) -> Place:
        return self.places.bucket(f"b{len(self.places.buckets)}")

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def heal(self) -> None:
        while self.healers:
            self.healers.pop()()

    async def open(self, bucket: Place) -> BranchStore:
        return await open_store(bucket.url, **self.tools, limits=self.limits)

    async def command[T](
        self, run: Callable[..., Awaitable[T]], *buckets: Place, recover: Recovery | None = None, stalls: bool = False
    ) -> T:
        """Run a command in the terminal, on freshly opened buckets. If it asks for a retry, heal all faults first."""

        async def attempt() -> T:
            return await run(*[await self.open(bucket) for bucket in buckets])

        for number in range(_ATTEMPTS):
            try:
                return await self.terminal.run(attempt, recover, stalls=stalls and not number)
            except RetryError as error:
                self.trace.event("retry", last := error)
                self.heal()
                await asyncio.sleep(3.0)
        raise Violation(f"a command keeps failing without any fault: {last}")

    async def abandon(self, run: Callable[..., Awaitable[object]], *buckets: Place, writes_max: int) -> None:
        """Run a command that stays interrupted, unless it needs fewer writes than the terminal allows it."""

        async def attempt() -> None:
            with suppress(RetryError):
                await run(*[await self.open(bucket) for bucket in buckets])

        await self.terminal.abandon(attempt, writes_max)

    async def check_whole(self, bucket: Place, what: str) -> None:
        """Run ``raylog store check``. Raises Violation."""

        async def check() -> Report:
            async with opened(bucket.url, "--store", **self.tools) as shown:
                return await check_bucket(shown, verify=False, step=lambda *_: None, limits=self.limits, **self.tools)

        if problems := (await self.command(check)).problems:
            raise Violation(f"'store check' of {what} finds {problems[0]}")

    @asynccontextmanager
    async def within(self, seconds: float, otherwise: str) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(seconds):
                yield
        except TimeoutError:
            raise Violation(f"{otherwise} within {seconds:.0f} s") from None
