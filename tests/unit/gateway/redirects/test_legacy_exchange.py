"""Two gateways keep a producer's order through the controller's call of Raylog 0.4.0."""

from types import SimpleNamespace

from raylog.controller.legacy_switches import LegacySwitches
from raylog.gateway.redirects.legacy_switches import LegacyExchange
from raylog.gateway.redirects.placement import SETTLE_S
from raylog.model.broker_switches import SwitchReport, Wait

CLIENT, PARTITIONS = ("host", "app"), (("events", 0),)
STRAYS = {CLIENT: PARTITIONS}


class Cluster:
    def __init__(self, now_s):
        self.now_s, clock = now_s, SimpleNamespace(monotonic=lambda: self.now_s, wall_ms=lambda: 1)
        controller, placement = LegacySwitches(clock), SimpleNamespace(changed_s=0)
        self.gateways = {name: LegacyExchange(controller, placement, clock) for name in ("old", "new")}

    async def sync(self, name, strays, **parts):
        report = SwitchReport(gateway=name, node_id=name, number=0, version=0, **parts)
        return await self.gateways[name].sync(report, strays)

    async def grants(self, is_stray=False):
        wait = Wait(wait_id=("new", 1), client=CLIENT, partitions=PARTITIONS, is_stray=is_stray)
        return wait.wait_id in (await self.sync("new", {}, waits=(wait,))).granted


async def test_a_wait_ends_once_the_previous_gateway_has_drained_the_client():
    await (cluster := Cluster(SETTLE_S)).sync("old", STRAYS)
    assert not await cluster.grants()
    (drain,) = (await cluster.sync("old", STRAYS)).waits
    assert (drain.client, drain.partitions) == (CLIENT, PARTITIONS)
    for strays in (STRAYS, {}):
        assert not (await cluster.sync("old", strays, undrained=(drain.wait_id,))).waits
        assert not await cluster.grants()
    await cluster.sync("old", STRAYS)
    assert await cluster.grants()


async def test_the_previous_gateway_gets_time_to_list_the_client():
    cluster = Cluster(SETTLE_S / 2)
    assert not await cluster.grants()
    cluster.now_s = SETTLE_S
    assert await cluster.grants()


async def test_stray_batches_do_not_wait():
    await (cluster := Cluster(0)).sync("old", STRAYS)
    assert await cluster.grants(is_stray=True)
