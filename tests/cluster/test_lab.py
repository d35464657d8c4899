"""``raylog lab run`` on real Ray: nodes fail and join under load, topics migrate in and out, and the report shows the
outcome."""

import os
from pathlib import Path

import pytest

from raylog.lab.command import raylog
from raylog.lab.outcome import Outcome
from raylog.lab.report.html import outcome_of
from raylog.lab.servers.kafka_server import missing_tools
from tests.ci.steps import RELEASES
from tests.harness.cluster import running
from tests.released.sources import extract_server

pytestmark = pytest.mark.timeout(480)

EXPERIMENT = """\
title: For a test
seconds: 25
cluster:
  nodes: 2
topics:
  - {name: orders, partitions: 4, wal: file}
  - {name: logs, count: 2, wal: object}
load:
  - {topic: orders, shape: spike, rate: 50, peak: 100, from: 5, for: 5, members: 2}
  - {topic: logs, shape: skewed, rate: 20, members: 1}
events:
  - {at: 3, do: slow-bucket, ms: 100, for: 4}
  - {at: 8, do: kill, node: b}
  - {at: 10, do: add, node: c}
"""
ON_A_BRANCH = """\
seconds: 2
cluster: {nodes: 1, spares: 0}
topics: [{name: orders, partitions: 2}]
load: [{topic: orders, rate: 20}]
"""
UPGRADE = """\
seconds: 10
cluster: {{nodes: 2, spares: 0, earlier: {earlier}}}
topics: [{{name: orders, partitions: 2}}]
load: [{{topic: orders, rate: 20}}]
events:
  - {{at: 2, do: upgrade}}
  - {{at: 4, do: kill, role: leader}}
"""
MOVE_IN = """\
title: Topics move here
seconds: 40
source: {kind: kafka}
cluster: {nodes: 1, limits: {links: {quiet_s: 2, report_s: 0.5, look_s: 1}}}
topics:
  - {name: orders, partitions: 4, begins_at: 10}
  - {name: payments}
load:
  - {topic: orders, rate: 40}
  - {topic: payments, rate: 20, writes: transactional}
events:
  - {at: 2, do: link}
  - {at: 10, do: restart-clients}
  - {at: 15, do: kill, role: leader}
  - {at: 20, do: promote}
"""
MOVE_OUT = """\
title: Topics move to Apache Kafka
seconds: 40
cluster: {nodes: 1}
topics:
  - {name: orders, partitions: 4}
  - {name: payments}
load:
  - {topic: orders, rate: 40}
  - {topic: payments, rate: 20, writes: transactional}
events:
  - {at: 2, do: export}
  - {at: 8, do: kill, role: leader}
  - {at: 12, do: restart-clients}
"""
with_kafka = pytest.mark.skipif(missing_tools() is not None, reason=str(missing_tools()))


def test_an_experiment_file_is_run_and_produces_a_report(tmp_path: Path) -> None:
    outcome = _run(EXPERIMENT, tmp_path)
    assert outcome.counts["acknowledged"] == outcome.counts["sent"] > 500
    assert outcome.counts["read"] >= outcome.counts["sent"], "a group whose coordinator has moved may read some again"
    assert [mark.label for mark in outcome.marks] == ["bucket +100 ms for 4 s", "kill b", "add c"]
    assert "kill b" in {absence.cause for absence in outcome.absences}, "somebody was without a leader"
    assert outcome.request_totals["put_if_absent"] > 0
    assert outcome.dollars > 0
    assert {"a", "b"} <= outcome.led.keys()


def test_an_experiment_runs_on_a_branch_and_leaves_the_real_bucket_unchanged(tmp_path: Path) -> None:
    """The real cluster has a topic with the same name as the experiment's, in a WAL class that the lab lacks."""
    real = tmp_path / "real"
    with running(
        real, wal={"fast": f"file://{real / 'wal'}?capacity=1GiB&segment=16MiB"}, default_wal="fast"
    ) as cluster:
        raylog("topics", "create", "orders", "-b", cluster.bootstrap)
    before = {path for path in (real / "bucket").rglob("*") if path.is_file()}
    outcome = _run(ON_A_BRANCH, tmp_path, "--store", cluster.store_url)
    assert outcome.counts["acknowledged"] == outcome.counts["sent"] > 0
    assert f"on a branch of {cluster.store_url}, which has 1 topic." in outcome.about
    raylog("branch", "delete", str(tmp_path / "kept" / "bucket"), "--yes")
    assert {path for path in (real / "bucket").rglob("*") if path.is_file()} == before


def test_an_upgrade_is_a_stop_and_a_start_for_which_later_events_wait(tmp_path: Path) -> None:
    extract_server(RELEASES[-1], earlier := tmp_path / "released")
    outcome = _run(UPGRADE.format(earlier=earlier), tmp_path)
    assert outcome.counts["acknowledged"] == outcome.counts["sent"] > 100
    assert [mark.label for mark in outcome.marks] == ["upgrade", "kill leader"]
    assert "upgrade" in {absence.cause for absence in outcome.absences}


@with_kafka
def test_clients_and_topics_migrate_from_apache_kafka(tmp_path: Path) -> None:
    outcome = _run(MOVE_IN, tmp_path)
    assert outcome.counts["acknowledged"] > 1000
    assert outcome.waits_s["promote"] > 0
    assert "behind_records" in outcome.copy


@with_kafka
def test_clients_and_topics_migrate_to_apache_kafka(tmp_path: Path) -> None:
    outcome = _run(MOVE_OUT, tmp_path)
    assert outcome.counts["acknowledged"] > 1000
    assert outcome.copy["exported_s"] > 0


def _run(experiment: str, folder: Path, *options: str) -> Outcome:
    """Run an experiment, check that it passed and left no process behind, and return its outcome."""
    file, report, kept = folder / "mine.yaml", folder / "mine.html", folder / "kept"
    file.write_text(experiment)
    command = ("lab", "run", str(file), "--report", str(report), "--keep", str(kept), *options)
    done = raylog(*command, env={**os.environ, "COLUMNS": "200"}, timeout_s=450, check=False)
    assert done.returncode == 0, done.stderr + done.stdout
    assert not [pid for pid in os.listdir("/proc") if pid.isdigit() and str(kept).encode() in _command_line(pid)]
    outcome = outcome_of(report)
    assert outcome.is_sound
    return outcome


def _command_line(pid: str) -> bytes:
    try:
        return Path("/proc", pid, "cmdline").read_bytes()
    except OSError:
        return b""
