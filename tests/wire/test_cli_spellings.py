"""Times and units on the command line, and emptying a topic, against a cluster."""

import io
import json

import pytest

from raylog.cli.main import run
from raylog.client.cluster import Cluster
from raylog.client.topics import alter_settings
from raylog.model.errors import InvalidError
from tests.harness.cluster import PATIENCE_S


@pytest.fixture
def kafka(shared_cluster):
    return Cluster(bootstrap=shared_cluster.bootstrap, timeout_s=PATIENCE_S, properties={})


@pytest.fixture
def cli(shared_cluster, capfd, monkeypatch):
    """Run a command, check its exit code, and return its standard output and error."""
    monkeypatch.setenv("RAYLOG_BOOTSTRAP_SERVER", shared_cluster.bootstrap)
    monkeypatch.setattr("sys.stdin", io.StringIO())

    def run_cli(line, code=0):
        capfd.readouterr()
        exited, captured = run(line.split()), capfd.readouterr()
        assert exited == code, captured
        return captured

    return run_cli


@pytest.fixture
def topic(kafka, new_topic):
    """A topic with a, b and c in partition 0, a second apart and with b at 1700000000000, and an older record in 1."""
    name = new_topic(2, **{"retention.ms": "-1"})
    producer = kafka.producer({"enable.idempotence": True})
    for value, partition, seconds in (("a", 0, -1), ("b", 0, 0), ("c", 0, 1), ("old", 1, -5)):
        producer.produce(name, value, partition=partition, timestamp=1_700_000_000_000 + 1000 * seconds)
    assert producer.flush(PATIENCE_S) == 0
    return name


def test_a_reset_to_a_unix_time_is_refused_and_names_the_time(cli, topic):
    def reset(to):
        out, err = cli(f"groups reset-offsets of-{topic} -t {topic}:0 --json --to {to}")
        return json.loads(out)[0]["after"], err

    assert reset("2023-11-14T22:13:20Z") == (1, "")
    for to, remedy in {
        "1700000000000": "specify 2023-11-14T22:13:20Z.",
        "1700000000": "specify 2023-11-14T22:13:20Z.",
        "1700000000000 --dry-run": "specify 2023-11-14T22:13:20Z.",
        "20231114": "specify 2023-11-14.",
        "4": "the highest end offset is 3. For the end, specify 'latest'.",
    }.items():
        assert remedy in cli(f"groups reset-offsets of-{topic} -t {topic} --to {to}", code=1).err
    moved = json.loads(cli(f"groups reset-offsets of-{topic} -t {topic} --json --to 3").out)
    assert [(row["before"], row["after"]) for row in moved] == [(1, 3), (None, 1)]


@pytest.mark.long
def test_consuming_starts_at_a_time_or_a_named_offset(cli, topic):
    for start, values in {
        "--start 2023-11-14T22:13:20Z": "b c",
        "--start 1700000000001": "c",
        "--start 1960-01-01": "a b c old",
        "--start PT1H": "",
        "--offset earliest": "a b c old",
        "--offset latest": "",
        "--offset 2": "c",
        "": "a b c old",
    }.items():
        out, err = cli(f"consume {topic} --exit {start}")
        assert (sorted(out.split()), err) == (values.split(), ""), start
    assert "--start 2023-11-14T22:13:20.001Z" in cli(f"consume {topic} --offset 1700000000001", code=1).err
    assert "--start is in the future" in cli(f"consume {topic} --exit --start 2099-01-01").err
    assert "No record has arrived for 0.2 s" in cli(f"consume {topic} --idle 200ms").err


@pytest.mark.long
def test_the_command_converts_units_and_the_cluster_does_not(cli, kafka):
    cli("topics create with-units --config retention.ms=7d --config retention.bytes=1GB")
    settings = json.loads(cli("topics configs with-units --set segment.ms=1h --json").out)
    assert {each["name"]: each["value"] for each in settings} == {
        "retention.ms": "604800000",
        "retention.bytes": "1000000000",
        "segment.ms": "3600000",
    }
    (setting,) = json.loads(cli("groups configs with-units --set share.record.lock.duration.ms=20s --json").out)
    assert setting["value"] == "20000"
    with pytest.raises(InvalidError, match="7d"):
        alter_settings(kafka, "with-units", {"retention.ms": "7d"}, [])


def test_a_topic_is_emptied_only_after_a_confirmation(cli, topic):
    assert "Add --yes" in cli(f"topics empty {topic}", code=1).err
    assert "There is no topic 'missing'" in cli("topics empty missing", code=1).err
    assert len(cli(f"consume {topic} --from-beginning --exit").out.split()) == 4
    assert json.loads(cli(f"topics empty {topic} --yes --json").out) == {
        "name": topic,
        "partitions": [{"partition": 0, "begin": 3}, {"partition": 1, "begin": 1}],
    }
    assert cli(f"consume {topic} --from-beginning --exit").out == ""
