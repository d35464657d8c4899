"""The modelled cluster conserves bytes, respects its capacity, and reacts to events as a real one does."""

import asyncio
import os
import signal
import subprocess
import sys
from dataclasses import replace

import pytest

from raylog.costs.measured import MEDIAN
from raylog.lab.experiment import Kind
from raylog.lab.model import cluster
from raylog.lab.model.clients import ProducerQueue
from raylog.lab.model.cluster import simulate
from raylog.lab.model.demand import Demand
from raylog.lab.model.scenario import Event, Load, Scenario, Shaped, Topic
from raylog.lab.shapes import Diurnal, Spike, Steady, zipf
from raylog.model.errors import InvalidError
from raylog.model.limits import Limits
from raylog.model.limits.units import KIB, MIB
from raylog.scaling.spec import read_policy

long = pytest.mark.long


def load(mib_s, topic="t", **options):
    shape = Steady(per_second=mib_s) if isinstance(mib_s, int) else mib_s
    return Load(topics=(topic,), bytes_s=Shaped(shape, MIB), **options)


def scenario(mib_s, *events, **changed):
    """Return a cluster of a fixed size, unless ``nodes_max`` is given."""
    usual = Scenario(
        topics=(Topic(name="t", partitions=60),), loads=(load(mib_s),), nodes=6, nodes_max=3, seconds=60, noise=0
    )
    return replace(usual, events=events, **changed)


def checked(given):
    run = simulate(given)
    waiting = ((run.offered_bytes_s - run.served_bytes_s - run.dropped_bytes_s) * run.seconds).cumsum()
    assert run.backlog_bytes == pytest.approx(waiting, abs=1)
    assert min(run.backlog_bytes.min(), run.lag_bytes.min()) >= 0
    assert run.seconds.sum() == pytest.approx(given.seconds)
    return run


def machine(name):
    return next(one for one in scenario(0).region.machines if one.name == name)


def test_each_stream_takes_the_cpu_time_of_its_own_path():
    topics = Topic(name="t", partitions=1), Topic(name="u", partitions=1, wal="file")
    demand = Demand(scenario(0, topics=topics, loads=(load(1), load(1, "u"), load(1, "u", batch_bytes=KIB))))
    paths = (MEDIAN.roles("object"), 64 * KIB), (MEDIAN.roles("file"), 64 * KIB), (MEDIAN.roles("file"), KIB)
    assert 3 * MIB * demand.gateway_s == pytest.approx([one.gateway.variable_cores(MIB, size) for one, size in paths])
    assert MIB * demand.leader_s == pytest.approx([one.leader_cores(MIB, size, 2) for one, size in paths])


def test_timestamps_reveal_the_load_only_until_the_buffers_are_full():
    queue = ProducerQueue()
    created_s = [queue.advance(now_s, 1, load=4, buffer_s=0.75) for now_s in range(1, 7)]
    assert created_s == pytest.approx([0.25, 0.5, 0.75, 1, 2, 3])


def test_one_node_builds_a_backlog_and_drains_it_at_its_capacity():
    run = checked(scenario(Spike(per_second=0, peak=300, from_s=10, for_s=10), nodes=1, zones=("a",), seconds=45))
    capacity = 2 * (1 - MEDIAN.gateway.cores) / MEDIAN.roles("object").gateway.variable_cores(1, 64 * KIB)
    assert run.capacity_bytes_s == pytest.approx(capacity)
    assert run.served_bytes_s[5:17] == pytest.approx(capacity)
    assert run.nodes_saturated.max() == pytest.approx(300 * MIB / capacity)
    assert (run.overloaded_s.sum(), run.backlog_bytes[-1], run.lag_bytes[-1]) == (10, 0, 0)


def test_a_slow_network_limits_a_node_whose_gateways_are_not_saturated():
    run = checked(scenario(80, nodes=1, zones=("a",), machine=machine("r6i.xlarge"), seconds=10))
    assert run.served_bytes_s == pytest.approx(186 * MIB / 4)  # a flush, a rewrite and two reads
    assert run.busiest_gateway.max() < 1


def test_applications_that_drop_records_keep_only_their_buffers():
    run = checked(scenario(100_000, keeps_backlog=False, seconds=10))
    assert run.backlog_bytes == pytest.approx(30 * 100_000 * KIB)


def test_an_invalid_topic_or_event_is_refused():
    with pytest.raises(InvalidError, match="topic 't' cannot be created"):
        simulate(scenario(1, topics=(Topic(name="t", partitions=10_001),)))
    with pytest.raises(InvalidError, match="'upgrade' cannot be simulated"):
        simulate(scenario(1, Event(at_s=1, kind=Kind.UPGRADE)))


def test_ctrl_c_ends_a_run():
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            simulate(scenario(1, seconds=1e7), lambda _: signal.raise_signal(signal.SIGINT))
    finally:
        signal.signal(signal.SIGINT, before)


def test_a_run_can_start_inside_another_event_loop():
    async def cell():
        run = simulate(scenario(1, seconds=4))
        await asyncio.sleep(0.001)
        return run

    assert asyncio.run(cell()).served_bytes_s == pytest.approx(MIB)


@long
@pytest.mark.parametrize(
    ("event", "unavailable_s", "is_overloaded", "serving"),
    [
        ({"kind": Kind.ADD, "node": "g"}, (0, 0), False, 7),
        ({"kind": Kind.DRAIN, "node": "b"}, (0, 0), False, 5),
        ({"kind": Kind.PREEMPT, "node": "b", "notice_s": 10}, (0, 0), False, 5),
        ({"kind": Kind.KILL, "node": "b"}, (2, 4), False, 5),
        ({"kind": Kind.KILL, "node": "gone"}, (0, 0), False, 6),
        ({"kind": Kind.KILL, "role": "leader"}, (2, 2), False, 6),
        ({"kind": Kind.KILL, "role": "gateway"}, (0, 0), False, 6),
        ({"kind": Kind.PAUSE, "role": "leader", "for_s": 100}, (4, 20), False, 6),
        ({"kind": Kind.PAUSE, "node": "b", "for_s": 20}, (6, 8), False, 6),
        ({"kind": Kind.SLOW_NODE, "node": "b", "factor": 10, "for_s": 20}, (0, 0), True, 6),
    ],
)
def test_the_cluster_recovers_from_an_event(event, unavailable_s, is_overloaded, serving):
    run = checked(scenario(200, Event(at_s=10, **event)))
    assert unavailable_s[0] <= run.unavailable_s.sum() <= unavailable_s[1]
    assert (run.overloaded_s.any(), run.serving[-1], run.backlog_bytes[-1]) == (is_overloaded, serving, 0)
    assert ("skipped" in run.events[0].label) == (event.get("node") == "gone")


@long
@pytest.mark.parametrize(
    "event",
    [
        {"kind": Kind.GCS_AWAY, "for_s": 20},
        {"kind": Kind.KILL, "role": "controller"},
        {"kind": Kind.SLOW_BUCKET, "extra_ms": 3000, "for_s": 20},
    ],
)
def test_an_outage_delays_a_failover(event):
    run = checked(scenario(200, Event(at_s=9.5, **event), Event(at_s=10, kind=Kind.KILL, node="b")))
    assert 4 < run.unavailable_s.sum() < 25
    assert run.backlog_bytes[-1] == 0


@long
def test_a_fixed_cluster_regains_a_lost_zone_only_after_the_outage():
    run = checked(scenario(200, Event(at_s=10, kind=Kind.KILL, zone="c", for_s=60), boot_s=(20, 20), seconds=120))
    assert set(run.serving_by_zone["c"][5:45]) == {0}
    assert (run.serving_by_zone["c"][-1], run.overloaded_s.sum(), run.backlog_bytes[20]) == (2, 0, 0)


@long
def test_the_node_limits_hold_without_load_and_under_far_too_much():
    assert checked(scenario(0, loads=(), nodes_min=4, nodes_max=9, seconds=400)).serving[-1] == 4
    run = checked(scenario(100_000, nodes_max=9, seconds=300))
    assert (run.billed.max(), run.overloaded_s.sum()) == (9, 300)
    assert 0.8 < run.served_bytes_s[-1] / run.capacity_bytes_s[-1] < 1.1


@long
@pytest.mark.parametrize(("wal", "zones"), [("object", "a"), ("object", "ab"), ("file", "abc"), ("zones", "abcd")])
def test_the_autoscaler_settles_near_the_capacity_models_size(wal, zones):
    topics = (Topic(name="t", partitions=240, wal=wal),)
    run = checked(scenario(400, topics=topics, zones=tuple(zones), nodes=25, nodes_max=50, seconds=700))
    assert run.serving[-1] == pytest.approx(run.nodes_needed[-1], abs=len(zones) + 1)  # each zone rounds up


@long
def test_a_policy_sees_the_scenarios_clock_and_its_faults_are_listed(tmp_path):
    (tmp_path / "p.py").write_text(
        "from raylog.scaling import ScalingPolicy\n"
        "class P(ScalingPolicy):\n"
        "    def decide(self, cluster): return 8 / (cluster.time_s < 5040)\n"
    )
    run = checked(scenario(1, nodes_max=9, policy=read_policy("p.py", folder=tmp_path), start_ms=5_000_000))
    assert run.billed[-1] == 8
    assert 40 <= run.policy_faults[0].at_s <= 45


def restless(seed):
    """Return a mix of loads with frequent losses, and with a controller that restarts from a trimmed log."""
    limits = Limits()
    return scenario(
        0,
        Event(at_s=400, kind=Kind.KILL, role="controller"),
        topics=(Topic(name="t", partitions=40), Topic(name="u", partitions=20, wal="file")),
        loads=(load(300, shares=zipf(40, 1)), load(30, "u", batch_bytes=4 * KIB, groups=5)),
        machine=machine("c6in.2xlarge"),
        limits=replace(limits, controller=replace(limits.controller, checkpoint_slots=10)),
        nodes_max=20,
        spot_losses_per_node_hour=8,
        spot_notice_s=seed % 2 * 20,
        noise=0.03,
        seconds=600,
        seed=seed,
    )


@long
def test_only_the_seed_decides_a_run():
    code = f"import runpy; m = runpy.run_path({__file__!r}); print(m['checked'](m['restless'](2)).busiest_leader.sum())"
    other = subprocess.check_output([sys.executable, "-c", code], env=os.environ | {"PYTHONHASHSEED": "77"})
    run = checked(restless(2))
    assert len(run.events) > 3
    assert float(other) == run.busiest_leader.sum() != checked(restless(4)).busiest_leader.sum()


@long
def test_merging_ticks_and_thinning_reports_hardly_change_a_long_run(monkeypatch):
    loads = (
        load(Diurnal(per_second=200, peak=450, period_s=7300)),
        load(Spike(per_second=0, peak=900, from_s=5004, for_s=400)),
    )
    given = scenario(0, loads=loads, nodes_max=50, seconds=7300, noise=0.03, boot_s=(90, 90))
    exact = checked(replace(given, quiet_rounds=1))
    monkeypatch.setattr(cluster, "ROWS_MAX", 100)
    fast = checked(given)
    assert len(fast.at_s) <= 100
    assert fast.topic_bytes == pytest.approx(exact.topic_bytes)
    assert fast.billed @ fast.seconds == pytest.approx(exact.billed @ exact.seconds, rel=0.03)
    assert fast.overloaded_s.sum() == pytest.approx(exact.overloaded_s.sum(), abs=15)


@long
def test_the_autoscaler_returns_to_a_lost_zone():
    outage = Event(at_s=30, kind=Kind.KILL, zone="c", for_s=120)
    run = checked(scenario(250, outage, nodes_max=20, boot_s=(20, 20), seconds=800))
    assert run.serving[run.serving_by_zone["c"] == 0].max() >= 6
    assert [own[-1] for own in run.serving_by_zone.values()] == [2, 2, 2]
