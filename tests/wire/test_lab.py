"""``raylog lab run`` puts load on a running cluster, checks the results, and leaves the cluster unchanged. It can also
run on a branch of the cluster, which is deleted after the run."""

import signal

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.cli.main import run
from raylog.lab.command import raylog
from raylog.lab.report.html import outcome_of
from raylog.model.errors import RetryError

pytestmark = pytest.mark.long

EXPERIMENT = """\
title: On a running cluster
seconds: 3
cluster: {{kind: running, bootstrap: '{bootstrap}'}}
topics:
  - {{name: lab-orders, partitions: 2, config: {{raylog.wal: file}}}}
load:
  - {{topic: lab-orders, shape: skewed, rate: 100, members: 1}}
"""


def _lab_run(folder, bootstrap, *options):
    (folder / "mine.yaml").write_text(EXPERIMENT.format(bootstrap=bootstrap))
    command = ("lab", "run", str(folder / "mine.yaml"), "--report", str(folder / "mine.html"))
    return raylog(*command, *options, timeout_s=240, check=False)


def _topics(bootstrap):
    return set(AdminClient({"bootstrap.servers": bootstrap, "log_level": 0}).list_topics(timeout=30).topics)


def test_a_running_cluster_is_put_under_load_and_left_unchanged(cluster, tmp_path):
    before = _topics(cluster.bootstrap)
    done = _lab_run(tmp_path, cluster.bootstrap)
    assert done.returncode == 0, done.stderr
    outcome = outcome_of(tmp_path / "mine.html")
    assert outcome.is_sound
    assert outcome.counts["acknowledged"] == outcome.counts["sent"] == outcome.counts["read"] > 0
    assert set(outcome.series["nodes"]) - {None} == {1}, "a busy machine looks more seldom than once a window"
    assert outcome.request_totals == {}, "nobody said where its counters are"
    assert _topics(cluster.bootstrap) - {"__consumer_offsets"} == before - {"__consumer_offsets"}


def test_a_topic_that_the_lab_did_not_create_is_left_alone(cluster, tmp_path):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    admin.create_topics([NewTopic("lab-orders", 1)])["lab-orders"].result(60)
    done = _lab_run(tmp_path, cluster.bootstrap)
    assert done.returncode == 1
    assert "Topic 'lab-orders' cannot be created" in done.stderr
    assert "lab-orders" in _topics(cluster.bootstrap)


@pytest.fixture
def own_signals():
    before = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


def _fails(_display):
    raise RetryError("Ray did not start.")


def _is_interrupted(display):
    signal.raise_signal(signal.SIGINT)
    _fails(display)  # like a command that also receives the signal


@pytest.mark.usefixtures("own_signals")
@pytest.mark.parametrize(("end", "is_kept"), [(_fails, False), (_is_interrupted, False), (_fails, True)])
def test_an_interrupted_run_deletes_its_branch_unless_it_is_kept(end, is_kept, cluster, tmp_path, monkeypatch, capsys):
    signs, during = tmp_path / "bucket" / "branches" / "needed", []

    def instead_of_ray(_experiment, _folder, _journal, display):
        during.extend(signs.iterdir())
        end(display)

    monkeypatch.setattr("raylog.lab.run.run", instead_of_ray)
    keep = ["--keep", str(tmp_path / "kept")] if is_kept else []
    assert run(["lab", "run", "follow-the-load", "--store", cluster.store_url, *keep]) == 1
    assert len(during) == 1
    assert during[0].exists() == is_kept
    said = capsys.readouterr().err
    assert ("raylog branch delete" in said) == is_kept
    assert ("was interrupted" in said) == (end is _is_interrupted)


def test_an_experiment_for_a_running_cluster_rejects_the_store_option(cluster, tmp_path):
    done = _lab_run(tmp_path, cluster.bootstrap, "--store", cluster.store_url)
    assert done.returncode == 1
    assert "leave out --store" in done.stderr
