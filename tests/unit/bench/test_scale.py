"""The model of a large cluster adds up, and the metadata that it is measured on is a cluster's."""

from dataclasses import replace

import pytest

from bench.large_cluster import Size, state_of
from bench.scale import central_costs
from bench.scale_model import BUSY_MAX, Central, Load, Row, UnitCosts, calls_hz, leaders_on, rows

LOAD = Load(nodes=10, gib_s=1e9 / (1 << 30), messages_day=86_400 * 1_000, partitions=100, batch_records=10)
COSTS = UnitCosts(
    gateway_written_gb=0.5,
    gateway_read_gb=0.5,
    leader_written_gb=1.0,
    gateway_request=0.001,
    leader_request=0.002,
    controller_call=0.001,
)
CENTRAL = Central(
    table_bytes=1_000_000, change_bytes=1_000, change_s=0.1, commit_s=0.001, log_bytes=0, replay_s=1, plan_s=1
)


def by_name(load: Load, costs: UnitCosts = COSTS) -> dict[str, Row]:
    return {row.what: row for row in rows(load, costs, CENTRAL)}


def test_processors_follow_from_bytes_and_requests() -> None:
    found = by_name(LOAD)
    assert found["requests to produce"].value == pytest.approx(100)
    assert found["processors for gateways"].value == pytest.approx((0.5 + 0.5 + 0.1) / BUSY_MAX)
    assert found["processors for leaders"].value == pytest.approx((1.0 + 0.2) / BUSY_MAX)
    twice = by_name(replace(LOAD, gib_s=2 * LOAD.gib_s, messages_day=2 * LOAD.messages_day))
    assert twice["processors for leaders"].value == pytest.approx(2 * found["processors for leaders"].value)


def test_leaders_have_a_processor_each() -> None:
    assert leaders_on(LOAD, COSTS) == 1
    assert leaders_on(replace(LOAD, gib_s=20 * LOAD.gib_s), COSTS) == 4


def test_polls_of_thousands_of_leaders_stay_bounded() -> None:
    assert calls_hz(300, 300) == pytest.approx(100 + 30 + 30)
    assert calls_hz(100_000, 100_000) == pytest.approx(calls_hz(1_000, 1_000))


def test_what_is_beyond_a_limit_does_not_hold() -> None:
    uploads = "of these in each lane"
    assert by_name(replace(LOAD, nodes=4_000))[uploads].holds
    assert not by_name(replace(LOAD, nodes=400_000))[uploads].holds


def test_the_metadata_are_a_clusters_and_a_change_is_a_small_part_of_them() -> None:
    size = Size(nodes=30, leaders_per_node=2, partitions=500, zones=3)
    state = state_of(size)
    state.validate()
    assert (len(state.brokers), len(state.leaders), len(state.topics)) == (30, 60, 5)
    assert all(map(state.is_adopted, state.topics))
    central = central_costs(size)
    assert central.change_bytes < central.table_bytes / 10
