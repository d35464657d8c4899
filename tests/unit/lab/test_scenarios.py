"""What an experiment file, a trace and overrides become in a simulation."""

import json
import pickle
import tomllib
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from raylog.costs.bill import Load
from raylog.costs.needs import Setup, cheapest
from raylog.lab.experiment_file import load
from raylog.lab.local_cluster import config_text
from raylog.lab.overrides import overridden, setting_of
from raylog.lab.simulation.api import prepare
from raylog.lab.traces.trace import Series, Trace
from raylog.model.errors import InvalidError
from raylog.model.limits.units import MIB

TRACE = Trace(
    start_ms=1_800_000_000_000,
    step_s=60,
    series=(Series("clicks", 0), Series("clicks", 2), Series("orders", None)),
    rates=np.array([[1.0, 2, 297], [3, 4, 600]]) * MIB,
)


def scenario_with(settings, experiment="flash-sale", **others):
    return prepare(experiment, settings=dict(map(setting_of, settings.split())), **others).scenario


def test_units_and_short_keys_reach_the_scenario():
    made = scenario_with(
        "seconds=1h30min load[0].peak=1.5GB/s load.batch=16KiB scaling.down_s=10min raylog.scaling.nodes.max=40 "
        "cloud.boot=45s cloud.spot.losses_per_hour=5% cloud.provider=gcp start=2027-01-15T09:00+01:00 "
        "topics.0.config.retention.ms=1000 cluster.nodes=30"
    )
    assert (made.seconds, made.loads[0].bytes_s(600), made.loads[0].batch_bytes) == (5400, 1.5e9, 16_384)
    assert (made.limits.scaling.down_s, made.nodes, made.nodes_max, made.boot_s) == (600, 30, 40, (45, 45))
    assert (made.spot_losses_per_node_hour, made.machine.name, made.start_ms) == (0.05, "n2-highmem-4", 1.8e12)
    assert made.topics[0].config == {"retention.ms": "1000"}
    assert [(event.zone, event.label) for event in made.events] == [("c", "kill zone c for 600 s")]


def test_a_file_wal_begins_with_the_nodes_for_its_own_work():
    made = scenario_with("topics.0.wal=file cloud.file_system=efs cloud.relay=true load.batch=4KiB")
    assert (made.file_system.name, made.relay) == ("EFS Provisioned", True)
    load = Load(peak_mib_s=200, average_mib_s=200, fanout=2, retention_s=3600, zones=3, compression=1)
    setup = Setup(partitions=240, batch_bytes=4096, file_system="efs", relay=True)
    priced = cheapest(load, replace(made.region, machines=(made.machine,)), made.topics[0].wal_class, setup)
    assert made.nodes == priced.need.nodes != scenario_with("load.batch=4KiB").nodes


@pytest.mark.parametrize(
    ("settings", "sentence"),
    [
        ("cloud.relay=true", "unless 'cloud.file_system' names a file system"),
        ("cloud.relay=/mnt/relay", "'cloud.relay' must be true or false"),
        ("cloud.file_system=tape", "only for openzfs, efs, efs-elastic"),
    ],
)
def test_a_relay_needs_a_priced_file_system(settings, sentence):
    with pytest.raises(InvalidError, match=sentence):
        scenario_with(settings)


def test_a_spike_ramps_and_repeats():
    rate = scenario_with("", "office-hours").loads[0].bytes_s
    minutes = (0, 540, 541, 542, 1020, 1021, 1022, 1440 + 541)
    assert [rate(60 * minute) / MIB for minute in minutes] == [120, 120, 420, 720, 720, 420, 120, 420]


def test_an_override_leaves_aliases_of_its_table_alone():
    shared = {"rate": 1}
    assert overridden({"load": [shared, shared]}, {"load.1.rate": np.int64(2)}) == {"load": [{"rate": 1}, {"rate": 2}]}


def test_a_trace_alone_decides_topics_duration_and_nodes():
    made = pickle.loads(pickle.dumps(prepare(trace=TRACE))).scenario
    assert [(topic.name, topic.partitions) for topic in made.topics] == [("clicks", 3), ("orders", 300)]
    assert (made.seconds, made.start_ms, made.nodes, made.nodes_min, made.nodes_max) == (120, 1.8e12, 9, 3, 100)
    [traced] = made.loads
    assert traced.bytes_s(60)[traced.series] * traced.shares / MIB == pytest.approx([3, 0, 4, *[2] * 300])


def test_a_trace_may_include_kafkas_internal_topics():
    trace = Trace(start_ms=0, step_s=2, series=(Series("__consumer_offsets", None),), rates=np.full((2, 1), 1e6))
    assert prepare(trace=trace).run().summary.storage_dollars > 0


def test_a_trace_replaces_the_load_but_keeps_the_cluster():
    made = prepare("flash-sale", trace=TRACE, settings={"seconds": "5min", "trace.scale": 2})
    assert {topic.name: topic.partitions for topic in made.scenario.topics} == {"orders": 240, "clicks": 3}
    assert [one.bytes_s(120).sum() for one in made.scenario.loads] == [600 * MIB]
    assert (made.scenario.nodes_max, made.scenario.events) == (60, ())
    assert {"The trace repeats every 2 min.", "The run ends before the event 'kill zone c for 600 s'."} <= {*made.notes}


@pytest.mark.parametrize(
    ("settings", "nodes"),
    [
        ("cluster.nodes=9", (9, 9, 9)),
        ("cluster.nodes=9 raylog.scaling.nodes.min=6", (9, 6, 100)),
        ("cluster.nodes=9 cluster.autoscaled=3", (9, 3, 12)),
        ("raylog.scaling.nodes.max=4", (4, 3, 4)),
        ("raylog.scaling.nodes.min=8 raylog.scaling.nodes.max=8", (8, 8, 8)),
    ],
)
def test_the_initial_size_and_its_bounds(settings, nodes):
    made = scenario_with(settings, None, trace=TRACE)
    assert (made.nodes, made.nodes_min, made.nodes_max) == nodes


@pytest.mark.long
def test_paths_are_relative_to_where_they_were_given(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for folder in (Path(), Path("inner")):
        folder.mkdir(exist_ok=True)
        (folder / "p.py").write_text(f"# {folder}")
        (folder / "t.csv").write_text(f"time,logs{folder.name}\n2026-01-01T00:00Z,1 MB/s\n2026-01-01T00:01Z,2 MB/s\n")
    Path("inner/e.yaml").write_text("trace: t.csv\npolicy: p.py\npolicy_options: {lead: 5}\n")
    own, other = (
        scenario_with("seed=2", "inner/e.yaml"),
        scenario_with("", "inner/e.yaml", trace="t.csv", policy="p.py"),
    )
    assert (own.topics[0].name, own.policy.source, own.policy.options) == ("logsinner", "# inner", {"lead": 5})
    assert (other.topics[0].name, other.policy.source, other.policy.options) == ("logs", "# .", {})
    assert scenario_with("", "inner/e.yaml", policy="default").policy is None


def test_a_high_rate_is_simulated_at_full_size_with_a_note(tmp_path):
    (tmp_path / "e.yaml").write_text("seconds: 600\ntopics: [{name: t}]\nload: [{topic: t, rate: 500000}]\n")
    made = prepare(tmp_path / "e.yaml")
    assert (made.scenario.zones, made.scenario.topics[0].wal) == (("a", "b", "c"), "object")
    assert "full-size defaults" in made.notes[0]


@pytest.mark.parametrize(
    "keys",
    [
        {"seed": 2**100},
        {"seconds": 10**30},
        {"cluster": {"leaders": 101}},
        {"topics": [{"name": "t", "count": 20, "partitions": 10_000}]},
        {"load": [{"topic": "t", "rate": 1, "producers": 10_001}]},
        {"about": "long " * 200},
    ],
    ids=lambda keys: next(iter(keys)),
)
def test_the_models_limits_do_not_apply_to_a_real_run(keys, tmp_path, monkeypatch):
    monkeypatch.setattr("raylog.lab.experiment_file._FILE_BYTES_MAX", 1000)
    small = {"seconds": 1, "topics": [{"name": "t"}], "load": [{"topic": "t", "rate": 1}]}
    (tmp_path / "e.yaml").write_text(json.dumps(small | keys))
    assert not load(tmp_path / "e.yaml").only_simulated
    with pytest.raises(InvalidError, match=r"at most|larger than"):
        prepare(tmp_path / "e.yaml")


def test_real_nodes_get_the_policy_too(tmp_path):
    (tmp_path / "e.yaml").write_text(
        "seconds: 1\ntopics: [{name: t}]\nload: [{topic: t, rate: 1}]\n"
        "policy: p.py:Mine\npolicy_options: {plan: {'9: 00': [1, true]}}\n"
    )
    config = tomllib.loads(config_text(load(tmp_path / "e.yaml").cluster, tmp_path, tmp_path))
    assert config["scaling_policy"] == f"{tmp_path}/p.py:Mine"
    assert config["scaling_policy_options"] == {"plan": {"9: 00": [1, True]}}


@pytest.mark.parametrize(
    ("settings", "sentence"),
    [
        ("seconds=365d", "between 1s and 31d"),
        (f"seconds={10**400}", "'seconds' must be at most"),
        ("topics.count=1000000000", "use at most 100,000"),
        ("topics.partitions=20000", "controller.topic_partitions_max"),
        ("topics.count=10 load.producers=10000", "pairs of a client and a partition"),
        ("load.peak=9TiB/s", "more than 1,000 c6in.xlarge nodes"),
        ("load.peak=300Mb/s", "a throughput above 0 such as"),
        ("load.batch=1TB", "at most 100MiB"),
        ("topics.config.raylog.wal=file", "use the key 'wal'"),
        ("load.ramp=1h", "at most as long as 'for'"),
        ("load.1.rate=5", "has a length of 1"),
        ("seconds.x=5", "is a single value"),
        ("seconds", "write it as KEY=VALUE"),
        ("cloud.mashine=", "unknown key 'mashine' in 'cloud'"),
        ("cloud.machine=big", "no price for 'big'"),
        ("cloud.boot.min=1h", "at least as long as 'min'"),
        ("cloud.spot.losses_per_hour=5", "a fraction from 0 to 1"),
        ("raylog.scaling.nodes.max=5000", "at most 1,000 nodes"),
        ("raylog.scaling.nodes.min=61", "exceeds raylog.scaling.nodes.max"),
        ("raylog.scaling.nodes.max=0 policy=a:B", "autoscaling is off"),
        ("scaling.look_s=0.000001", "too short for a simulation"),
        ("events.zone=d", "one of a, b, c"),
        ("events.share=0", "must be above 0"),
        ("events.at=14:30", "a duration such as"),
        ("start=2026-02-30", "day 30"),
        ("trace.unit=MB/s", "but no trace"),
        ("topics.config.retention=1", "Unknown topic config"),
    ],
    ids=lambda text: text[:40],
)
def test_a_bad_value_gets_one_sentence(settings, sentence):
    with pytest.raises(InvalidError, match=sentence) as raised:
        scenario_with(settings)
    assert "\n" not in str(raised.value)


@pytest.mark.parametrize("seed", [None, 2])
@pytest.mark.parametrize(
    ("line", "sentence"),
    [
        ("seconds: 14:30", "a duration such as.*not '14:30'"),
        ("trace: u.csv", "'trace' is repeated in line 2"),
        ("cloud: {<<: {relay: true}, region: a, region: b}", "'region' is repeated in line 2"),
        ("seed: !!bool x", "not valid YAML"),
        ("start: 2026-02-30", "not valid YAML"),
        ("seed:\xa01\nabout: a", "non-breaking spaces"),
        ("policy_options: &a {again: *a}", "at most 20,000 values"),
    ],
)
def test_the_pitfalls_of_yaml_are_named(line, sentence, seed, tmp_path):
    (tmp_path / "e.yaml").write_text(f"trace: t.csv\n{line}\n")
    with pytest.raises(InvalidError, match=sentence):
        prepare(tmp_path / "e.yaml", seed=seed)
