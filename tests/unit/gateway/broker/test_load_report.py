"""A gateway's reports of its CPU usage."""

import asyncio
from dataclasses import dataclass, field

import pytest

from raylog.gateway.broker.load_report import report_load
from raylog.gateway.leaders.work_meter import WorkMeter
from raylog.model.errors import RetryError
from raylog.model.limits.controller import BalanceLimits
from raylog.model.load import ProcessUsage
from raylog.model.routing import EMPTY_ROUTING_TABLE


@dataclass
class World:
    """A fake controller that records reports, and a clock that advances on each sleep."""

    used_s: list[float]
    told: list[tuple[str, int, float]] = field(default_factory=list)
    away: int = 0
    now_s: float = 0.0
    table = EMPTY_ROUTING_TABLE

    def usage(self) -> ProcessUsage:
        return ProcessUsage(self.used_s.pop(0), 0)

    async def sleep(self, seconds: float) -> None:
        if not self.used_s:
            raise asyncio.CancelledError
        self.now_s += seconds

    def monotonic(self) -> float:
        return self.now_s

    async def report_gateway(self, node_id: str, index: int, cpu: float, load=None) -> None:
        if self.away:
            self.away -= 1
            raise RetryError("The controller is away.")
        self.load = load
        self.told.append((node_id, index, cpu))

    async def run(self) -> list[float]:
        limits = BalanceLimits(report_s=10.0, half_life_s=10.0)
        with pytest.raises(asyncio.CancelledError):
            await report_load(
                self,
                "a",
                1,
                routes=self,
                work=WorkMeter(),
                usage=self.usage,
                lag_factor=lambda _: 1.0,
                shed=lambda *_: None,
                clock=self,
                limits=limits,
            )
        assert all((node, index) == ("a", 1) for node, index, _ in self.told)
        return [cpu for _, _, cpu in self.told]


async def test_the_rate_is_smoothed_and_excludes_earlier_usage() -> None:
    assert await World([100.0, 108.0, 108.0, 108.0]).run() == pytest.approx([0.8, 0.4, 0.2])


async def test_the_next_report_makes_up_for_a_lost_one() -> None:
    assert await World([0.0, 8.0, 8.0], away=1).run() == pytest.approx([0.4])


async def test_the_controller_also_gets_the_load() -> None:
    world = World([0.0, 8.0])
    await world.run()
    assert world.load is not None
