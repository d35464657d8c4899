"""What idle consumers and commits add to the estimate."""

from dataclasses import replace

import pytest

from raylog.costs.measured import COMMIT, IDLE_CONSUMER, MEDIAN
from raylog.costs.sizing import utilisation
from raylog.costs.traffic import traffic
from raylog.storage.wals.wal_class import parse_wal_class
from tests.unit.costs.test_traffic import AWS, LOAD, THREE


@pytest.mark.parametrize(
    ("clients", "nodes", "expected_us"),
    [
        ({"consumers": 200}, 1, 200 * sum(IDLE_CONSUMER)),
        ({"consumers": 200}, 4, 200 * (4 * IDLE_CONSUMER.gateway_us + IDLE_CONSUMER.leader_us)),
        ({"consumers": 200}, 12, 200 * (6 * IDLE_CONSUMER.gateway_us + IDLE_CONSUMER.leader_us)),
        ({"consumers": 5000}, 12, 5000 * sum(IDLE_CONSUMER)),
        ({"commits_hz": 300}, 12, 300 * sum(COMMIT)),
    ],
)
def test_the_measured_cpu_time_is_added_without_a_second_allowance_for_tls(clients, nodes, expected_us):
    load, machine = replace(LOAD, zones=1, partitions=600), AWS.machine("c6in.xlarge")
    layout = replace(THREE, nodes=nodes, leaders=4)
    before, after = (utilisation(each, layout, machine, AWS) for each in (load, replace(load, **clients)))
    assert (after.cpu - before.cpu) * machine.cpus * nodes == pytest.approx(expected_us / 1e6)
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
    for records, added_hz in ((replace(LOAD, bytes_s=1), 100), (replace(LOAD, batch_bytes=1024), 0)):
        before, after = (traffic(replace(records, commits_hz=hz), shared, AWS).files for hz in (0, 100))
        assert after.writes_hz - before.writes_hz == pytest.approx(added_hz, abs=2), "a busy leader's share its writes"
        assert after.written_bytes_s > before.written_bytes_s
    assert traffic(load, THREE, AWS).files.writes_hz == 0
    zones = replace(THREE, wal=parse_wal_class("wal", "zones:s3://a,s3://b,s3://c"))
    assert traffic(load, zones, AWS).wal_bytes_s > traffic(LOAD, zones, AWS).wal_bytes_s
