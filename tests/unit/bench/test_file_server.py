"""The relay in the benchmark of many nodes, and its models of a file server and a core."""

import asyncio
from dataclasses import replace
from random import Random

import pytest

from bench.many_nodes.cases import CASES
from bench.many_nodes.cluster import simulate
from bench.many_nodes.cores import Core
from bench.many_nodes.file_server import FileServer
from bench.many_nodes.meter import Meter
from bench.many_nodes.scenarios import relayed_load, server_pause
from raylog.model.errors import InvalidError
from tests.sim.loop import Process, SimLoop
from tests.sim.trace import Trace

SETUP = replace(CASES["small-relay"].setup, gateways_per_node=1, mib_s=4, partitions=12, warm_up_s=2, seconds=2)


def test_a_core_runs_callbacks_in_order_and_one_at_a_time():
    loop = SimLoop(Random(0), Trace())
    core = Core(loop, Meter(SETUP, now_ms=0), Process(loop, "gateway-1", "node-1"))
    began_s, started_us = loop.time(), {}

    def callback(number):
        started_us[number] = round(1e6 * (loop.time() - began_s))
        if number == 1:
            core.charge_relay_operation()

    for number in range(4):
        loop.call_soon(callback, number, context=core.process.context())
    loop.run_until_complete(asyncio.sleep(1))
    loop.end()
    assert started_us == {0: 0, 1: 60, 2: 290, 3: 350}


def test_all_nodes_queue_for_the_servers_throughput():
    server = FileServer("fsx", Random(0))
    server.write_s("node-1", 0.0, 1280_000_000)
    assert server.write_s("node-2", 0.25, 4096) == pytest.approx(0.75, abs=0.02)


def test_a_scale_at_which_responses_copy_their_batches_is_rejected():
    with pytest.raises(InvalidError, match="--scale"):
        replace(SETUP, scale=16)


@pytest.mark.long
@pytest.mark.parametrize("scale", [1, SETUP.scale])
def test_producers_use_the_rings_and_consumers_read_the_wal(scale):
    figures = simulate(replace(SETUP, scale=scale), relayed_load)
    assert figures["between zones, per byte"] < 0.03
    assert figures["ring writes, bytes per byte"] == pytest.approx(2 / 3, rel=0.2)
    assert figures["WAL reads, bytes per byte"] == pytest.approx(1.1, rel=0.25)
    assert 8 < figures["produce: p50, ms"] < 15
    assert figures["produce: p50, ms"] < figures["end to end: p50, ms"] < 22


@pytest.mark.long
def test_clients_continue_while_the_server_pauses_and_then_return_to_the_relay():
    figures = simulate(replace(SETUP, mib_s=2, seconds=4), server_pause)
    assert 100 < figures["paused: produce: p99, ms"] < 1500
    assert figures["paused: between zones, per byte"] > 0.5
    assert figures["afterwards: produce: p50, ms"] < 15
    assert figures["afterwards: between zones, per byte"] < 0.05
