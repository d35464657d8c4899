"""The files for the OpenMessaging Benchmark describe the loads that the README prices."""

import json
import re
from pathlib import Path

import pytest
import yaml

from raylog.cli.main import run
from raylog.model.settings.client_id import named_zone
from raylog.protocol.batches.records import Record, encode_batch

ROOT = Path(__file__).parents[3]
FOLDER = ROOT / "bench" / "openmessaging"
DRIVER = yaml.safe_load((FOLDER / "driver.yaml").read_text(encoding="utf-8"))
WORKLOADS = {path.stem: yaml.safe_load(path.read_text(encoding="utf-8")) for path in FOLDER.glob("workloads/*.yaml")}


def properties(section):
    return dict(line.split("=", 1) for line in DRIVER[section].splitlines())


def test_each_priced_rate_and_batch_size_has_a_workload():
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    rates = re.findall(r"^\| \*\*(\d+) MiB/s", readme, re.MULTILINE)
    sizes = re.findall(r"^\|.* with (\d+) KiB batches", readme, re.MULTILINE)
    assert set(WORKLOADS) == {f"{mib_s}-mib-s-{kib}-kib" for mib_s in rates for kib in sizes} != set()


@pytest.mark.parametrize("name", sorted(WORKLOADS))
def test_a_workload_sends_the_rate_and_batches_of_its_name(name):
    workload = WORKLOADS[name]
    mib_s, kib = map(int, re.findall(r"\d+", name))
    assert workload["name"] == f"{mib_s} MiB/s in batches of {kib} KiB"
    assert (workload["keyDistributor"], properties("producerConfig")["compression.type"]) == ("NO_KEY", "none")
    assert int(properties("producerConfig")["batch.size"]) <= workload["messageSize"], "records could share a batch"
    assert len(encode_batch([Record(key=None, value=bytes(workload["messageSize"]))])) == kib * 1024
    assert workload["producerRate"] * kib == mib_s * 1024


@pytest.mark.long
def test_the_workloads_have_the_defaults_of_the_cost_estimate(capsys):
    assert run(["cost", "estimate", "--json", "--write", "3MiB/s"]) == 0
    priced = json.loads(capsys.readouterr().out)
    assert int(properties("topicConfig")["retention.ms"]) == priced["load"]["retention_s"] * 1000
    for workload in WORKLOADS.values():
        assert workload["topics"] * workload["partitionsPerTopic"] == priced["setup"]["partitions"]
        assert workload["subscriptionsPerTopic"] == priced["load"]["fanout"]
        assert workload["producersPerTopic"] % priced["load"]["zones"] == 0
        assert workload["consumerPerSubscription"] % priced["load"]["zones"] == 0


def test_every_client_names_the_zone_of_its_worker():
    assert named_zone(properties("commonConfig")["client.id"].replace("{zone.id}", "us-east-1b")) == "us-east-1b"
    assert "client.id" not in properties("producerConfig") | properties("consumerConfig")
