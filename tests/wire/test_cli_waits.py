"""Commands wait for a leader that is briefly unavailable, as it is after each start and during each failover."""

import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic

from raylog.cli.main import run
from raylog.client.cluster import Cluster, is_transient_error
from raylog.client.offsets import begin_and_end
from raylog.controller.ports import LeaderSite
from raylog.model.ids import LeaderId
from tests.harness.cluster import PATIENCE_S, InProcessCluster, running

pytestmark = pytest.mark.long

AWAY_S = 0.7


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InProcessCluster]:
    folder: Path = tmp_path_factory.mktemp("waits")
    with running(folder, leaders_per_class=1) as made:
        at = ["--bootstrap-server", made.bootstrap]
        assert run(["topics", "create", "t", *at]) == 0
        producer = Producer({"bootstrap.servers": made.bootstrap})
        producer.produce("t", b"here")
        assert producer.flush(PATIENCE_S) == 0
        assert run(["consume", "t", "--group", "g", "--from-beginning", "--max", "1", *at]) == 0
        yield made


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("consume t --from-beginning --exit", "here"),
        ("status", " g "),
        ("topics describe t", " 1 "),
        ("groups list", " g "),
        ("groups describe g", " t "),
        ("groups reset-offsets g --topic t --to earliest", "moved"),
    ],
)
def test_a_command_waits_for_the_leader(
    cluster: InProcessCluster, capsys: pytest.CaptureFixture[str], command: str, shown: str
) -> None:
    leader_id = LeaderId(cluster.leader_ids[0])
    roles = cluster._running
    cluster.run(roles.end_leader(leader_id))
    back = threading.Timer(AWAY_S, lambda: cluster.run(roles.ensure_leader(leader_id, LeaderSite(wal_class="file"))))
    back.start()
    try:
        assert run([*command.split(), "--bootstrap-server", cluster.bootstrap]) == 0
    finally:
        back.join()
        while leader_id not in roles.leaders:
            cluster.run(roles._leader_came.wait())
    assert shown in capsys.readouterr().out


def test_offsets_are_requested_again_while_no_partition_has_a_leader(cluster: InProcessCluster, monkeypatch) -> None:
    """librdkafka reports this case with an error code of its own."""
    leader_id = LeaderId(cluster.leader_ids[0])
    roles = cluster._running
    cluster.run(roles.end_leader(leader_id))
    client = Cluster(bootstrap=cluster.bootstrap, timeout_s=PATIENCE_S)
    client.admin.create_topics([NewTopic("leaderless", 1)], operation_timeout=0)["leaderless"].result(PATIENCE_S)

    def start_leader_before_the_retry(error):
        cluster.run(roles.ensure_leader(leader_id, LeaderSite(wal_class="file")))
        return is_transient_error(error)

    monkeypatch.setattr("raylog.client.cluster.is_transient_error", start_leader_before_the_retry)
    assert begin_and_end(client, [("leaderless", 0)]) == {("leaderless", 0): (0, 0)}
