"""The busy-nodes benchmark runs real roles in virtual time, and prices what it has measured."""

import json
import os
import platform
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from bench.busy_nodes import price, virtual_time
from bench.busy_nodes.__main__ import busy_nodes
from bench.busy_nodes.figures import CPU, Results, overview
from bench.busy_nodes.plan import Counts, Role, Sample, Shape, Wal
from raylog.model.errors import InvalidError
from raylog.model.limits import Limits
from tests.released.sources import ROOT

pytestmark = pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="The benchmark needs glibc.")

_TWO_ROLES = """
import asyncio, json, os, queue, resource, sys, time
from contextlib import suppress
from pathlib import Path
import uvloop
from bench.busy_nodes import virtual_time

def clocks():
    return time.monotonic(), time.process_time(), sum(resource.getrusage(resource.RUSAGE_SELF)[:2]), sum(os.times()[:2])

async def work():
    before = clocks()
    for _ in range(40):
        until_s = time.thread_time() + 0.006
        while time.thread_time() < until_s:
            pass
        await asyncio.sleep(0)
        await asyncio.sleep(0.002)
        time.sleep(0.001)
        with suppress(queue.Empty):
            queue.SimpleQueue().get(timeout=0.001)
    seconds, *cpu_s = (now - then for now, then in zip(clocks(), before))
    os.write(1, json.dumps([each / seconds for each in cpu_s]).encode() + b"\\n")

folder = Path(sys.argv[1])
virtual_time.attach_clients(folder, cpu=max(os.sched_getaffinity(0)), is_virtual=True, clock_factor=1)
for index in range(2):
    if not os.fork():
        virtual_time.attach_role(folder, index)
        uvloop.run(work())
        os._exit(0)
with virtual_time.running_clock():
    os.wait()
    os.wait()
"""


def sample(*, gateway_us: float = 500, leader_us: float = 200, crossing: float = 0.01, written: float = 1.7) -> Sample:
    batches, size = 6000, 16 << 10
    nothing = Counts(*[0.0] * len(Counts._fields))
    gateway = nothing._replace(cpu_s=batches * gateway_us / 1e6, between_zones_bytes=batches * size * crossing)
    leader = nothing._replace(cpu_s=batches * leader_us / 1e6, written_bytes=batches * size * written)
    return Sample(
        shape=Shape(),
        seconds=1.0,
        batches=batches,
        batch_bytes=size,
        fetches=batches,
        group_requests=0,
        counts={Role.GATEWAY: gateway, Role.LEADER: leader},
        produce_s=[0.01],
        end_to_end_s=[0.02],
    )


def lines(measured: Sample, limits: Limits = price.NO_BALANCER_LIMIT) -> dict[str, float]:
    bill = price.cheapest(measured, Wal.RELAY, limits)
    assert bill is not None
    return {line.cause: line.dollars or 0.0 for line in bill.lines}


def test_the_price_follows_the_sample() -> None:
    usual = lines(sample())
    assert usual["between zones"] == pytest.approx(154, rel=0.01)
    assert lines(sample(crossing=1))["between zones"] == pytest.approx(100 * usual["between zones"])
    assert lines(sample(gateway_us=2000))["nodes"] > 1.5 * usual["nodes"]
    assert lines(sample(written=4))["file system"] > 1.5 * usual["file system"]


@pytest.mark.parametrize("wal", [Wal.FILE, Wal.OBJECT])
def test_the_other_wals_are_priced_by_the_samples_cpu_time_too(wal: Wal) -> None:
    fast, slow = (price.cheapest(sample(gateway_us=each), wal, Limits()) for each in (500, 2000))
    assert fast is not None and slow is not None
    assert slow.dollars > fast.dollars


def test_the_balancers_limit_can_raise_the_price() -> None:
    limits = Limits.from_mapping({"balance.leader_bytes_max": 16 << 20})
    assert lines(sample(), limits)["nodes"] > lines(sample())["nodes"]


def test_the_table_divides_the_medians_of_the_passes() -> None:
    results = Results(["new", "old"])
    for title, gateway_us in (("new", 300), ("new", 100), ("new", 900), ("old", 1800), ("old", 1800)):
        results.add(title, Wal.RELAY, 16, replace(sample(gateway_us=gateway_us), shape=Shape(nodes=1)))
    header, *rows = results.table()
    assert header == ["figure", "new", "old", "over old"]
    assert [f"relay 16 KiB: {CPU}", "500", "2,000", "0.25"] in rows
    assert [f"relay 16 KiB: {CPU} (range)", "300 to 1,100", "2,000 to 2,000", ""] in rows
    assert overview([header, *rows])[1:] == [["relay 16 KiB", "6,000", "500", "10.0 / 10.0", "20.0 / 20.0", ""]]


@pytest.mark.parametrize("limit", ["relay.ring_bytes", "relay.ring_bytes=much", "relay.rings=1"])
def test_a_wrong_limit_is_refused_before_a_cluster_starts(limit: str) -> None:
    with pytest.raises(InvalidError, match=r"relay\.ring"):
        busy_nodes(limit=[limit], interpreted=True)


@pytest.mark.long
def test_roles_that_share_a_cpu_each_see_the_utilisation_of_their_own_core(tmp_path: Path) -> None:
    """Each works for 6 ms of every 10. In real time, one CPU could not give both that much."""
    environment = os.environ | {"LD_PRELOAD": str(virtual_time.build(tmp_path))}
    command = [sys.executable, "-c", _TWO_ROLES, str(tmp_path)]
    printed = subprocess.run(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, check=True).stdout
    assert [json.loads(line) for line in printed.splitlines()] == 2 * [pytest.approx(3 * [0.6], abs=0.05)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("wal", "expected", "absent"),
    [
        (Wal.RELAY, ["ring writes per batch", "WAL writes per batch", "fence reads per batch"], []),
        (Wal.FILE, ["WAL writes per batch"], ["ring writes per batch"]),
        (Wal.OBJECT, ["bytes to and from the bucket per byte"], ["WAL writes per batch"]),
    ],
)
def test_each_wal_yields_its_figures(wal: Wal, expected: list[str], absent: list[str]) -> None:
    header, *rows = busy_nodes(
        wal=[wal], kib=[16], interpreted=True, rate=30, passes=1, partitions=12, producers=6, members=6
    )["busy-nodes"]
    assert header == ["figure", "Raylog (interpreted)"]
    figures = {name.removeprefix(f"{wal} 16 KiB: "): float(cell.replace(",", "")) for name, cell in rows}
    assert {*figures} >= {CPU, "end to end: p99, ms", "heartbeats and commits per s", "price, $ a month", *expected}
    assert not {*figures} & {*absent}
    if wal is Wal.FILE:
        assert figures["bytes to the file system per byte"] == pytest.approx(1, abs=0.1)
    assert (figures["bytes between zones per byte"] < 0.5) == (wal is Wal.RELAY)
