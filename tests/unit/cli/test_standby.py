"""``raylog standby`` monitors and promotes in-process standby clusters, and rejects other clusters and buckets."""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from tests.harness.load import until
from tests.harness.standby import OFTEN, ends, objects

pytestmark = pytest.mark.long


@pytest.fixture
def primary(cli: Any, make_cluster: Any) -> Any:
    cluster = make_cluster(default_wal="object")
    assert cli("topics", "create", "events", "-p", "1", "-b", cluster.bootstrap).code == 0
    assert cli("produce", "events", "-b", cluster.bootstrap, stdin=b"one\ntwo\n").code == 0
    return cluster


@pytest.fixture
def standby(primary: Any, make_cluster: Any, tmp_path: Path) -> Any:
    cluster = make_cluster(tmp_path / "standby", follow=primary.store_url, limits=OFTEN, seed=2)
    until(lambda: ends(cluster).get("events") == [2], "the standby has caught up")
    return cluster


def assert_promoted(cli: Any, standby: Any) -> None:
    assert cli("produce", "events", "-b", standby.bootstrap, stdin=b"three\n").code == 0
    assert cli("consume", "events", "--from-beginning", "--exit", "-b", standby.bootstrap).out == "one\ntwo\nthree\n"
    assert cli("standby", "status", "-b", standby.bootstrap).code == 1


def test_status_shows_the_primary_and_the_lag(cli: Any, primary: Any, standby: Any) -> None:
    for group in ("standby", "link"):
        shown = cli(group, "status", "-b", standby.bootstrap)
        assert shown.code == 0
        for text in ("This cluster is a standby of", "events", "The primary was last seen"):
            assert text in shown.out
    report = json.loads(cli("standby", "status", "--json", "-b", standby.bootstrap).out)
    assert report["source"] == primary.store_url
    assert [(topic["topic"], topic["records_behind"]) for topic in report["topics"]] == [("events", 0)]


def test_status_distinguishes_an_ordinary_cluster_from_an_unavailable_one(cli: Any, primary: Any) -> None:
    address = primary.bootstrap
    outcome = cli("standby", "status", "-b", address)
    assert (outcome.code, outcome.out, outcome.err.count("\n")) == (1, "", 1)
    assert f"The cluster at {address} is not a standby" in outcome.err
    primary.stop()
    outcome = cli("standby", "status", "-b", address, "--timeout", "0.3")
    assert outcome.code == 1
    assert "No Kafka broker responded" in outcome.err


@pytest.mark.parametrize("command", ["standby promote", "branch detach"])
def test_promotion_enables_writes_and_can_be_repeated(cli: Any, standby: Any, command: str) -> None:
    assert cli("produce", "events", "-b", standby.bootstrap, stdin=b"rejected\n").code == 1
    first = cli(*command.split(), standby.store_url)
    again = cli("standby", "promote", standby.store_url)
    assert (first.code, again.code) == (0, 0)
    assert "The standby was promoted at" in again.err
    assert again.err in first.err
    assert_promoted(cli, standby)


def test_forced_promotion_needs_no_primary(cli: Any, primary: Any, standby: Any, tmp_path: Path) -> None:
    primary.stop()
    shutil.rmtree(tmp_path / "bucket")
    outcome = cli("standby", "promote", standby.store_url, "--force")
    assert outcome.code == 0
    assert "promoted by force" in outcome.err
    assert_promoted(cli, standby)


def test_promote_rejects_other_buckets_without_changing_them(cli: Any, primary: Any, tmp_path: Path) -> None:
    assert cli("branch", "create", primary.store_url, str(tmp_path / "branch")).code == 0
    primary.stop()
    (tmp_path / "empty").mkdir()
    before = objects(tmp_path)
    for name in ("bucket", "branch", "empty"):
        outcome = cli("standby", "promote", str(tmp_path / name), "--force")
        assert outcome.code == 1
        assert f"{tmp_path / name} is not the bucket of a standby" in outcome.err
    assert objects(tmp_path) == before
