"""The servers and measurements of the comparison with Apache Kafka."""

from pathlib import Path

import pytest

from bench.__main__ import _kafka_tables
from bench.java_measures import JAVA_MEASURES
from bench.measures import LONG_MEASURES, MEASURES
from bench.runs import schedule
from raylog.lab.servers import kafka_server


@pytest.fixture(autouse=True)
def without_download(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kafka_server, "download", lambda: tmp_path)


def test_raylog_is_compared_with_one_broker_and_with_three() -> None:
    only = ["latency-*"]
    chosen = [{each.name: each.replication_factor for each in t.chosen_servers(only)} for t in _kafka_tables(only)]
    assert chosen == [{"file": 1, "kafka": 1}, {"file": 1, "kafka-rf3": 3}]


def test_the_broker_that_syncs_runs_the_default_rows_when_named() -> None:
    only = ["file", "kafka-fsync"]
    (table,) = _kafka_tables(only)
    assert [server.topic_config for server in table.chosen_servers(only)] == [{}, {"flush.messages": "1"}]
    assert table.chosen_measures(only) == table.chosen_measures(None)


def test_every_measurement_runs_once_when_named() -> None:
    for measure in (*JAVA_MEASURES, *MEASURES, *LONG_MEASURES):
        assert _kafka_tables(None)[0].chosen_measures([measure.name]) == [measure]


def test_no_latency_is_measured_after_a_load_that_fills_the_disk() -> None:
    assert [measure.name for _, measure in schedule(_kafka_tables(None)[0].measures, 2)] == [
        *["end-to-end-1000", "latency-5000"] * 2,
        *["java-paced"] * 2,
        *["java-produce-p12", "java-produce-p1", "throughput-1024-p12"] * 2,
    ]
