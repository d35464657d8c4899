"""How long clients wait when a node loses power."""

import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import chain
from math import inf
from typing import Final

from bench.harness import frame
from bench.harness.free_memory import wait_until_quiet
from bench.harness.report import number
from bench.harness.servers import ServerError
from bench.traffic.cases import Case
from bench.traffic.ledger import Ledger, latencies_s
from bench.traffic.load import Load, client_hosts
from bench.wal_classes.steady import CLIENT_SETTINGS, Rows
from bench.wal_classes.systems import System
from tests.hosts import host, network
from tests.hosts.enclosure import folder

_TIMEOUTS: Final[Mapping[str, Mapping[str, str]]] = {
    "default": {},
    "short": {"socket.timeout.ms": "3000", "socket.connection.setup.timeout.ms": "3000"},
}
"""Each has its own topic and clients. The short ones are those of docs/guides/failures.md."""
_MIB_PER_S: Final = 0.25
_PARTITIONS: Final = 12
_GROUPS: Final = 5
"""Several groups, so that the lost node is likely to coordinate one of them."""
_PRODUCERS: Final = len(network.CLIENTS) - 1
_WARM_UP_S: Final = 2.0
_LOSS_S_MIN: Final = 10.0
_LAG_S_MAX: Final = 3.0
"""Clients have caught up once every older record has been acknowledged and received."""
_PAUSE_S_MAX: Final = 400.0
"""More than librdkafka's five minutes between metadata refreshes."""


def measure(system: System, settling_s_max: float) -> Rows:
    """Lose the controller's node, restore it, and lose another node, which stays off."""
    wait_until_quiet(folder(), settling_s_max)
    first = system.controller_node()
    yield from _lose(system, first, has_controller=True)
    system.restore(first)
    wait_until_quiet(folder(), settling_s_max)
    second = max(set(network.NODES) - {system.controller_node()})
    yield from _lose(system, second, has_controller=False)


def _lose(system: System, node: str, *, has_controller: bool) -> Rows:
    """Run clients in the other zones until they have caught up, and for at least ``_LOSS_S_MIN`` after the loss."""
    topic, title = ("controller", "controller's node") if has_controller else ("other", "another node")
    survivors = [name for name in network.CLIENTS if network.ZONES[name] != network.ZONES[node]]
    cases = {timeouts: _case(f"{topic}-{timeouts}", settings) for timeouts, settings in _TIMEOUTS.items()}
    loads = {timeouts: Load(case, client_hosts(case, survivors)) for timeouts, case in cases.items()}
    with ExitStack() as stack:
        with ThreadPoolExecutor() as pool:  # most of a start is spent waiting for the groups
            list(pool.map(stack.enter_context, (load.running() for load in loads.values())))
        _catch_up(loads, time.time() + _WARM_UP_S)
        led = min(system.partitions_led(node, case) for case in cases.values())
        if (system.controller_node() == node) != has_controller or not (has_controller or led):
            raise ServerError(
                f"The controller or the leaders have moved before the loss of {node}: use an idle machine."
            )
        frame.CONSOLE.print(f"{node} loses power, and leads {led} of {_PARTITIONS} partitions")
        lost_s = time.time()
        host.power_off(node)
        _catch_up(loads, lost_s + _LOSS_S_MIN)
    for timeouts, load in loads.items():
        write_s, end_to_end_s = longest_waits_s(load.ledger, lost_s)
        yield f"{title} lost, {timeouts} timeouts: write / end to end, s", f"{number(write_s)} / {number(end_to_end_s)}"


def _case(name: str, settings: Mapping[str, str]) -> Case:
    own = {**CLIENT_SETTINGS, **settings}
    return Case(name=name, mib_per_s=_MIB_PER_S, partitions=_PARTITIONS, groups=_GROUPS, producer_settings=own)


def _catch_up(loads: Mapping[str, Load], earliest_s: float) -> None:
    for timeouts, load in loads.items():

        def has_caught_up(ledger: Ledger = load.ledger) -> bool:
            return served_until_s(ledger, _PRODUCERS) > max(earliest_s, time.time() - _LAG_S_MAX)

        if not load.wait_until(has_caught_up, _PAUSE_S_MAX):
            stalled = f"The clients with {timeouts} timeouts did not resume within {_PAUSE_S_MAX:.0f} s."
            raise ServerError(" ".join((stalled, *load.ledger.violations(allows_duplicates=True))))


def served_until_s(ledger: Ledger, producers: int) -> float:
    """Return the time until which every record that was sent has been acknowledged, and received by all groups."""
    served = set(ledger.acknowledged).intersection(*ledger.received.values())

    def of(producer: int) -> float:
        sequence = 0
        while (producer, sequence) in served:
            sequence += 1
        return ledger.acknowledged[producer, sequence - 1].sent_s if sequence else -inf

    return min(map(of, range(producers)))


def longest_waits_s(ledger: Ledger, lost_s: float) -> tuple[float, float]:
    """Return the longest waits for an acknowledgement and for a delivery that ended after the loss.

    Raises ServerError if a record failed or was lost. Retries may duplicate records, because librdkafka's producer is
    not idempotent by default.
    """
    if violations := ledger.violations(allows_duplicates=True):
        raise ServerError(" ".join(violations))
    received = chain.from_iterable(group.values() for group in ledger.received.values())
    return max(latencies_s(ledger.acknowledged.values(), lost_s, inf)), max(latencies_s(received, lost_s, inf))
