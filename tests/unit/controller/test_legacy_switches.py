"""A producer's new gateway waits for its previous ones."""

from raylog.controller.legacy_switches import SILENT_S_MAX, LegacySwitches
from raylog.model.broker_switches import NO_TICKET

CLIENT, OTHER = ("10.0.0.1", "orders"), ("10.0.0.2", "orders")


class Clock:
    now_s = 0.0

    def monotonic(self):
        return self.now_s

    def wall_ms(self):
        return 1


async def wait(switches, ticket=NO_TICKET, client=CLIENT):
    return (await switches.sync_legacy_switches("new", {}, [(client, ticket)]))[1][0]


async def test_a_wait_ends_when_every_other_gateway_has_drained_the_client_since_it_began():
    switches = LegacySwitches(Clock())
    for gateway in "ab":
        await switches.sync_legacy_switches(gateway, {CLIENT: NO_TICKET}, [])
    assert not await wait(switches, client=OTHER)
    ticket = await wait(switches)
    for gateway in "ab":
        assert await wait(switches, ticket) == ticket != NO_TICKET
        assert await switches.sync_legacy_switches(gateway, {CLIENT: NO_TICKET}, []) == ({CLIENT: ticket}, [])
        assert await switches.sync_legacy_switches(gateway, {CLIENT: ticket}, []) == ({}, [])
    assert not await wait(switches, ticket)
    assert await wait(switches) > ticket


async def test_a_silent_gateway_is_forgotten():
    switches = LegacySwitches(clock := Clock())
    await switches.sync_legacy_switches("old", {CLIENT: 10**9}, [])
    assert (ticket := await wait(switches)), "a drain under the previous controller does not count"
    clock.now_s += SILENT_S_MAX + 1
    assert not await wait(switches, ticket)
    assert not switches._clients and not switches._gateways
