"""A cluster of a released version gets this one node by node, under load and through kills. Each takes two minutes."""

import asyncio
from contextlib import ExitStack, suppress
from itertools import cycle
from pathlib import Path

import pytest

from raylog.bucket.source import Source
from raylog.client.cluster import Cluster
from raylog.client.controller import balance_of
from raylog.client.moves import order_moves
from raylog.client.node_metrics import folder_samples
from raylog.lab import ray_cluster
from raylog.lab.clients.client import Place
from raylog.lab.command import raylog
from raylog.lab.experiment import HEAD, Event, Kind
from raylog.lab.experiment_file import parse
from raylog.lab.history.checker import check
from raylog.lab.history.journal import Journal
from raylog.lab.history.verdict import events_of, history_of
from raylog.lab.local_cluster import LocalLab, bucket_in
from raylog.lab.report.html import outcome_of
from raylog.lab.run import members_of, producers_of, read_all, wait_until_read
from raylog.lab.topics import experiment_topics, partitions_of
from raylog.model.errors import RaylogError
from raylog.model.limits.storage import LogLimits
from raylog.model.runtime.clock import SystemClock, block, system_random
from raylog.storage.stores.store_url import opened
from tests.ci.steps import RELEASES
from tests.harness.busy import busy
from tests.harness.load import create_topic, until
from tests.harness.standby_controller import wait_for_no_standby, wait_for_standby, wait_for_takeover
from tests.harness.zoned_nodes import advertised_ports
from tests.released.sources import NoCommitError, extract_server

pytestmark = [pytest.mark.timeout(900), pytest.mark.variant]

EXPERIMENT = """\
title: An upgrade
seconds: 60
cluster: {{nodes: 2, spares: 0, earlier: {earlier}}}
topics:
  - {{name: orders, partitions: 4, wal: file}}
  - {{name: logs, partitions: 2, wal: object}}
  - {{name: payments, partitions: 2, wal: file}}
load:
  - {{topic: orders, rate: 50, members: 2}}
  - {{topic: logs, rate: 20}}
  - {{topic: payments, rate: 10, writes: transactional}}
events:
  - {{at: 3, do: upgrade}}
  - {{at: 15, do: kill, role: leader}}
  - {{at: 25, do: kill, role: controller}}
  - {{at: 35, do: kill, role: leader}}
"""
BEFORE_PARTNERS = "ecb4b499"
BEFORE_STANDBY_CONTROLLER = "87bd816f"
ZONES = {"a": "west", "b": "east", "c": "east"}
IN_ZONES = """\
title: An upgrade in zones
seconds: 900
cluster:
  nodes: 3
  gateways: 2
  leaders: 1
  spares: 0
  earlier: {earlier}
  broker: {{auto.leader.rebalance.enable: "false"}}
topics:
  - {{name: orders, partitions: 2, wal: file}}
  - {{name: logs, partitions: 4, wal: object, config: {{raylog.produce.path: bucket}}}}
  - {{name: payments, partitions: 2, wal: file}}
load:
  - {{topic: orders, rate: 10}}
  - {{topic: logs, rate: 40, producers: 8, members: 2}}
  - {{topic: payments, rate: 5, writes: transactional}}
"""
LOOKS = 3600


def sources_of(release: str, tmp_path: Path) -> Path:
    try:
        extract_server(release, sources := tmp_path / "released")
    except NoCommitError as error:
        pytest.skip(str(error))
    return sources


@pytest.mark.parametrize("release", [release for release in RELEASES if release != BEFORE_PARTNERS])
def test_a_cluster_is_upgraded_node_by_node(release: str, tmp_path: Path) -> None:
    file, report = tmp_path / "upgrade.yaml", tmp_path / "upgrade.html"
    file.write_text(EXPERIMENT.format(earlier=sources_of(release, tmp_path)))
    done = raylog("lab", "run", str(file), "--report", str(report), timeout_s=850, check=False)
    assert done.returncode == 0, done.stderr + done.stdout
    outcome = outcome_of(report)
    assert outcome.is_sound
    assert outcome.counts["acknowledged"] > 2000


@pytest.mark.parametrize("release", [BEFORE_PARTNERS])
def test_a_cluster_in_zones_uploads_throughout_and_then_gets_partners(release, tmp_path, monkeypatch):
    labels = ray_cluster.node_labels
    monkeypatch.setattr(ray_cluster, "node_labels", lambda name, port: labels(name, port, zone=ZONES[name]))
    experiment = parse(IN_ZONES.format(earlier=sources_of(release, tmp_path)), "zones", "zones.yaml")
    partitions = partitions_of(*experiment.topics)
    with ExitStack() as stack:
        lab = stack.enter_context(LocalLab(experiment.cluster, tmp_path, print))
        place, journal = Place(lab.bootstrap), stack.enter_context(Journal(tmp_path / "journal.jsonl", SystemClock()))
        stack.enter_context(experiment_topics(experiment, place, journal, block, print, are_deleted=False))
        for member in _in_zones(members_of(experiment, place, journal)):
            stack.enter_context(member)

        def wait_for_writes():
            now = journal.now()
            until(lambda: all(journal.progress(one).acknowledged_sent_at > now for one in partitions), "writes", LOOKS)

        def wait_for_uploads():
            wait_for_writes()
            before = _referenced_bytes(tmp_path)
            until(lambda: _referenced_bytes(tmp_path) > before, "leaders accept uploads", LOOKS)

        with ExitStack() as load:
            for producer in _in_zones(producers_of(experiment, place, journal)):
                load.enter_context(producer)
            wait_for_uploads()
            # The upgraded node gets the uploads of earlier gateways, and an earlier leader those of upgraded ones.
            for node, leading, role in (("c", "c", "leader"), ("b", HEAD, "controller"), (HEAD, HEAD, "gateway")):
                lab.replace_node(node, None)
                leader_id = _move_logs(lab, tmp_path, leading)
                wait_for_uploads()
                lab.execute(Event(at_s=0, kind=Kind.KILL, role=role), lambda: None)
                wait_for_writes()
            _finish_and_expect_partner(lab, tmp_path, leader_id)
            wait_for_uploads()
        wait_until_read(partitions_of(experiment.topics_named("logs")), journal, block)
        read_all(place, journal, partitions, 300)
    assert not check(history_of(events_of(journal.path)))


@pytest.mark.parametrize("release", [BEFORE_STANDBY_CONTROLLER])
def test_three_zones_get_a_standby_controller_when_the_upgrade_is_finished(release, cluster, start_raylog, tmp_path):
    def insist(*command):
        """A step is rejected until the node that was restarted last has its processes again."""
        until(lambda: cluster.raylog(*command, check=False).returncode == 0, " ".join(command), 30)

    cluster.run_version(sources_of(release, tmp_path))
    nodes = {zone: cluster.add_node(zone, is_head=zone == HEAD, zone=zone) for zone in "abc"}
    start_raylog("--leaders", "1", "--spares", "0")
    cluster.run_version(None)
    asked = nodes["b"].bootstrap
    with busy(asked, nodes["c"].bootstrap) as work:
        for name in ("c", "b", HEAD):
            insist("drain", name, "--address", cluster.address)
            nodes[name].shut_down()
            if name == HEAD:
                cluster.kill_gcs()
            nodes[name] = cluster.add_node(name, is_head=name == HEAD, port=nodes[name].port, zone=name)
            work.goes_on(500)
        wait_for_no_standby(asked, "the upgrade is not finished")
        assert not cluster.processes("StandbyActor") + cluster.processes("ReserveActor")
        insist("upgrade", "finish", "--yes", "--bootstrap-server", asked)
        wait_for_standby(asked, state="ready")

        # The earlier release's controller has started the roles that must now follow the standby.
        nodes[HEAD].kill()
        cluster.kill_gcs()
        for name in "bc":
            wait_for_takeover(nodes[name].bootstrap, nodes[HEAD].port)
        create_topic(nodes["c"].bootstrap, "without-head", "file")
        work.goes_on(500)


def _finish_and_expect_partner(lab, folder, leader_id):
    """The topic's leader is in the west, so the two brokers in the east share it until one becomes its partner."""
    until(lambda: len(advertised_ports(lab.bootstrap, "east", "logs")) == 2, "both brokers are advertised")
    assert not _metadata(folder).partners
    finish = ("upgrade", "finish", "--yes", "--bootstrap-server", lab.bootstrap)
    until(lambda: raylog(*finish, timeout_s=150, check=False).returncode == 0, "the upgrade is finished", 30)

    def is_partner_advertised():
        metadata = _metadata(folder)
        partners = metadata.partners.get((leader_id, "east"), ())
        ports = {one.endpoint.port for one in metadata.brokers.values() if one.endpoint.broker_id in partners}
        return len(ports) == 1 and advertised_ports(lab.bootstrap, "east", "logs") == ports

    until(is_partner_advertised, "only the recorded partner is advertised")


def _move_logs(lab, folder, node):
    """Move the topic ``logs`` to a node's leader as soon as it has one, and return that leader's id."""
    cluster = Cluster(bootstrap=lab.bootstrap, timeout_s=10)

    def arrived_at():
        with suppress(RaylogError):
            for row in balance_of(cluster)["leaders"]:
                if row["node"] == node and "object" in row["wal"]:
                    topic = _metadata(folder).topic("logs")
                    if topic.leaders == {row["leader"]}:
                        return topic.leaders
                    order_moves(cluster, [("logs", number) for number in range(len(topic.partitions))], row["leader"])
                    break
        return None

    (leader_id,) = until(arrived_at, f"the topic is led on node {node}", LOOKS)
    return leader_id


def _in_zones(clients):
    for client, zone in zip(clients, cycle(("west", "east")), strict=False):
        # Earlier gateways do not redirect a client when its zone's broker is back.
        client.settings |= {"client.id": f"{client.name},zone={zone}", "topic.metadata.refresh.interval.ms": 5000}
    return clients


def _referenced_bytes(folder):
    samples = folder_samples(folder / "run" / "metrics")
    return sum(sample.value for sample in samples if sample.name == "raylog_leader_referenced_bytes_total")


def _metadata(folder):
    async def read():
        clock, rng = SystemClock(), system_random()
        async with opened(bucket_in(folder).as_uri(), "--store", clock, rng) as store:
            source = Source(store, clock=clock, rng=rng, limits=LogLimits())
            await source.refresh_metadata()
        return source.metadata

    return asyncio.run(read())
