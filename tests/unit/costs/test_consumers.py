"""What idle consumers and commits add to the estimate."""

from dataclasses import replace

import pytest

from raylog.costs.measured import COMMIT, IDLE_CONSUMER, MEDIAN
from raylog.costs.sizing import utilisation
from raylog.costs.traffic import traffic
from raylog.storage.wals.wal_class import parse_wal_class
from tests.unit.costs.test_traffic import AWS, LOAD, THREE


@pytest.mark.parametrize(
    ("clients", "leaders", "expected_us"),
    [
        ({"consumers": 200}, 2, 200 * sum(IDLE_CONSUMER)),
        ({"consumers": 200}, 4, 400 * sum(IDLE_CONSUMER)),
        ({"consumers": 200}, 12, 600 * sum(IDLE_CONSUMER)),
        ({"consumers": 5000}, 12, 5000 * sum(IDLE_CONSUMER)),
        ({"commits_hz": 300}, 12, 300 * sum(COMMIT)),
    ],
)
def test_the_measured_cpu_time_is_added_without_a_second_allowance_for_tls(clients, leaders, expected_us):
    load, machine = replace(LOAD, zones=1, partitions=600), AWS.machine("c6in.xlarge")
    layout = replace(THREE, nodes=1, leaders=leaders)
    before, after = (utilisation(each, layout, machine, AWS) for each in (load, replace(load, **clients)))
    assert (after.cpu - before.cpu) * machine.cpus == pytest.approx(expected_us / 1e6)
    assert after.processes > before.processes


def test_commits_add_puts_only_until_every_flush_interval_has_one():
    def slots_hz(load, commits_hz):
        return traffic(replace(load, commits_hz=commits_hz), THREE, AWS).puts_hz / MEDIAN.puts_per_object

    assert slots_hz(LOAD, 1000) == slots_hz(LOAD, 0)
    assert [slots_hz(replace(LOAD, bytes_s=1), hz) for hz in (0, 5, 1000)] == pytest.approx([0, 5, 3 * 4], abs=0.01)


@pytest.mark.parametrize("clients", [{"consumers": 100}, {"commits_hz": 100}])
def test_requests_cross_zones_if_there_are_several(clients):
    load = replace(LOAD, **clients)
    assert traffic(load, THREE, AWS).between_zones_bytes_s > traffic(LOAD, THREE, AWS).between_zones_bytes_s
    assert traffic(replace(load, zones=1), THREE, AWS).between_zones_bytes_s == 0


def test_commits_are_written_to_the_wal():
    load = replace(LOAD, commits_hz=100)
    shared = replace(THREE, wal=parse_wal_class("wal", "file:///wal"), has_file_system=True)
    assert traffic(load, shared, AWS).files.writes_hz == traffic(LOAD, shared, AWS).files.writes_hz + 100
    assert traffic(load, THREE, AWS).files.writes_hz == 0
    zones = replace(THREE, wal=parse_wal_class("wal", "zones:s3://a,s3://b,s3://c"))
    assert traffic(load, zones, AWS).wal_bytes_s > traffic(LOAD, zones, AWS).wal_bytes_s
