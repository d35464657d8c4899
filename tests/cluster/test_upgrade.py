"""A loaded cluster of the last release, with its own Python and Ray, is upgraded by a stop and a start."""

from contextlib import ExitStack
from itertools import pairwise

import pytest
from confluent_kafka import Consumer, TopicPartition

from raylog.lab.clients.client import Place
from raylog.lab.clients.consumers import Member
from raylog.lab.experiment import HEAD
from raylog.lab.experiment_file import parse
from raylog.lab.history.checker import check
from raylog.lab.history.journal import Journal
from raylog.lab.history.verdict import events_of, history_of
from raylog.lab.local_cluster import config_text
from raylog.lab.run import members_of, producers_of, read_all, wait_until_read
from raylog.lab.topics import experiment_topics, partitions_of
from raylog.model.runtime.clock import SystemClock, block
from raylog.version import RELEASE
from tests.ci.steps import RELEASES
from tests.harness.load import until
from tests.released.sources import released_python

pytestmark = [pytest.mark.timeout(900), pytest.mark.variant]

EXPERIMENT = """\
title: An upgrade
seconds: 900
cluster: {nodes: 3, leaders: 1, gateways: 1, spares: 0}
topics:
  - {name: orders, partitions: 4, wal: file}
  - {name: logs, partitions: 2, wal: object}
  - {name: payments, partitions: 2, wal: file}
load:
  - {topic: orders, rate: 50, members: 2}
  - {topic: logs, rate: 20}
  - {topic: payments, rate: 5, writes: transactional}
"""
LOOKS = 3600


def stop_first(cluster, restart_ray, start, _folder):
    cluster.raylog("stop", "--address", cluster.address)
    restart_ray()


def skip_the_stop(cluster, restart_ray, start, folder):
    """The new head inherits the old release's settings and actors."""
    stored = restart_ray()
    for command in (start, (*start, "--if-not-running"), ("status", "--address", cluster.address)):
        refused = cluster.raylog(*command, check=False)
        assert refused.returncode == 1
        assert f"but this is Raylog {RELEASE}" in refused.stderr and "'raylog stop'" in refused.stderr
    cluster.raylog("stop", "--address", cluster.address)
    assert stored_files(folder) == stored, "an inherited role has opened its log"


@pytest.mark.parametrize("procedure", [stop_first, skip_the_stop])
def test_every_record_and_offset_survives_an_upgrade(procedure, cluster, tmp_path, record_property):
    experiment = parse(EXPERIMENT, "upgrade", "upgrade.yaml")
    partitions = partitions_of(*experiment.topics)
    (tmp_path / "wal").mkdir()
    (config := tmp_path / "raylog.toml").write_text(config_text(experiment.cluster, tmp_path, tmp_path / "brake"))
    start = ("start", "--address", cluster.address, "--config", str(config))
    cluster.run_installed(released_python(RELEASES[-1]))
    nodes = [cluster.add_node(name, is_head=name == HEAD) for name in experiment.cluster.nodes]
    cluster.raylog(*start)

    def restart_ray():
        """Keep the GCS's state, as ``~/ray-gcs`` does. Return the files that the old release has left."""
        for node in reversed(nodes):
            node.shut_down()
        cluster.close()
        stored = stored_files(tmp_path)
        cluster.run_version(None)
        for node in nodes:
            cluster.add_node(node.name, is_head=node.name == HEAD, port=node.port)
        return stored

    def wait_for_traffic():
        now = journal.now()
        until(lambda: all(journal.progress(one).acknowledged_sent_at > now for one in partitions), "writes", LOOKS)
        written = {one: journal.progress(one).acknowledged for one in partitions}
        until(lambda: all(journal.progress(one).read_by_group >= written[one] for one in partitions), "reads", LOOKS)

    with ExitStack() as stack:
        place = Place(",".join(node.bootstrap for node in nodes))
        journal = stack.enter_context(Journal(tmp_path / "journal.jsonl", SystemClock()))
        stack.enter_context(experiment_topics(experiment, place, journal, block, print, are_deleted=False))
        for member in members_of(experiment, place, journal):
            stack.enter_context(member)
        # Running members would soon overwrite a lost offset, so one group is idle during the upgrade.
        idle = Member("idle", place, journal, group="idle", topics=sorted({one.topic for one in partitions}))
        with ExitStack() as load:
            for producer in producers_of(experiment, place, journal):
                load.enter_context(producer)
            with idle:
                until(lambda: min(committed(place, partitions)) > 0 and journal.acknowledged > 1000, "commits", LOOKS)
            offsets = committed(place, partitions)
            wait_for_traffic()
            procedure(cluster, restart_ray, start, tmp_path)
            cluster.raylog(*start)
            assert committed(place, partitions) == offsets
            with idle:
                wait_for_traffic()
        wait_until_read(partitions, journal, block)
        read_all(place, journal, partitions, 300)
    events = list(events_of(journal.path))
    assert not check(history_of(events))
    assert any(event["event"] == "abort" for event in events)
    pause_s = longest_pause_s(events)
    record_property("longest_pause_s", pause_s)
    print(f"{journal.acknowledged} records, and a longest pause of {pause_s:.0f} s")


def committed(place, partitions):
    consumer = Consumer({"bootstrap.servers": place.bootstrap, "group.id": "idle", "log_level": 0})
    try:
        return [one.offset for one in consumer.committed([TopicPartition(*one) for one in partitions], 120)]
    finally:
        consumer.close()


def stored_files(folder):
    files = (file for name in ("bucket", "wal") for file in (folder / name).rglob("*") if file.is_file())
    return {file: file.stat().st_mtime_ns for file in files}


def longest_pause_s(events):
    """Return the longest time for which a producer got no acknowledgement, or a group's members no record."""
    times = {}
    for event in events:
        if event["event"] == "ack" or (event["event"] == "poll" and event["group"] != "idle"):
            times.setdefault(event.get("producer") or event["group"], []).append(event["t"])
    return max(later - earlier for each in times.values() for earlier, later in pairwise(each))
