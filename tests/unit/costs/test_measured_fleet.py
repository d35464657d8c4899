"""The estimate for small batches, consumers and commits agrees with the fleet benchmark's stored results."""

import csv

import pytest

from bench.fleet import load
from bench.harness.report import RESULTS
from raylog.costs import measured
from raylog.costs.measured import MEDIAN, TLS_ALLOWANCE


def stored_us(figure, wal):
    lines = (RESULTS / "fleet-cpu.csv").read_text(encoding="utf-8").splitlines()
    cells = {row["figure"]: row[f"Raylog, {wal} WAL"] for row in csv.DictReader(lines)}
    return tuple(float(cells[f"{figure}: {role}, µs"].replace(",", "")) for role in ("gateway", "leaders"))


def test_consumers_and_commits_take_their_measured_time():
    assert stored_us(load.IDLE, "object") == measured.IDLE_CONSUMER
    assert stored_us(load.COMMIT, "object") == measured.COMMIT


@pytest.mark.parametrize("size_bytes", [100, 1024])
def test_a_small_batch_of_an_object_wal_takes_its_measured_time(size_bytes):
    roles = MEDIAN.roles("object")
    used_us = [one.batch_s(size_bytes) * TLS_ALLOWANCE * 1e6 for one in (roles.gateway, roles.leader)]
    assert used_us == pytest.approx(stored_us(load.STEADY, "object"))
