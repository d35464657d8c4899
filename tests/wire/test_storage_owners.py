"""Operators' mistakes with WALs and backups: one configuration used twice, a reused path, a wrong ``--to`` or
``--from``."""

import shutil
import zipfile
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

import tests.golden
from raylog.actors.startup.deployment import check_store
from raylog.cli.cluster_options import with_default_wals
from raylog.cli.main import run
from raylog.leader.log.recovery import recover
from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
from raylog.model.limits import Limits
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.model.runtime.logs import role_logger
from raylog.storage.stores.local_store import TEMP_FOLDER
from raylog.storage.stores.store_url import open_store
from raylog.storage.wals.wal_class import open_wal, parse_wal_class
from raylog.storage.wals.wal_disk import PosixDisk
from raylog.storage.wals.wal_format import encode_fence_mark
from raylog.storage.wals.wal_owner import ForeignWalError
from tests.frozen.archive import NO_UPGRADE_WAIT
from tests.harness.steady_producer import read_all

pytestmark = pytest.mark.long

TOPIC = "orders"
NEVER = "flush_interval_ms=3600000"
GOLDEN_BUCKETS = Path(tests.golden.__path__[0]) / "buckets"


@pytest.fixture(autouse=True)
def without_settling(monkeypatch):
    """No cluster writes during these copies, and folders have exact times."""
    monkeypatch.setattr("raylog.backup.copy.SETTLE_S", 0.0)


def wal_url(folder, kind):
    parts = [folder / zone for zone in ("a" if kind == "file" else "abc")]
    for part in parts:
        part.mkdir(parents=True, exist_ok=True)
    urls = ",".join(part.as_uri() for part in parts)
    return f"{urls}?segment=1MiB&{NEVER}" if kind == "file" else f"zones:{urls}?{NEVER}"


def check(bucket, wal):
    """As ``raylog serve`` does before it starts any role."""
    check_store(ClusterConfig(store=bucket.as_uri(), wal={"w": wal}), is_alone=True)


@pytest.fixture
def serve(make_cluster):
    seeds = iter(range(1, 100))

    def start(bucket, wal):
        check(bucket, wal)
        options = {"wal": {"w": wal}, "default_wal": "w", "leaders_per_class": 1}
        limits = Limits(controller=NO_UPGRADE_WAIT)
        return make_cluster(store_url=bucket.as_uri(), seed=next(seeds), limits=limits, **options)

    return start


def with_topic(cluster):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic(TOPIC, 1, 1)])[TOPIC].result(20)
    return cluster


def write(cluster, value):
    errors = []
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce(TOPIC, value, on_delivery=lambda error, _: errors.append(error))
    assert (producer.flush(30), errors) == (0, [None])


def records(cluster):
    return read_all(cluster.bootstrap, TOPIC, [0])[0]


def copy(source, target):
    return run(["store", "copy", "--from", str(source), "--to", str(target), "--at-once"])


def copy_live_folder(source, target):
    """Copy a running cluster's folder, except the temporary files of PUTs in flight, which may vanish meanwhile."""
    shutil.copytree(source, target, ignore=shutil.ignore_patterns(TEMP_FOLDER))


def fork(kind, source, target):
    if kind == "branch":
        assert run(["branch", "create", str(source), str(target), "--at-once"]) == 0
    elif kind == "backup":
        assert copy(source, target) == 0
    elif kind == "backup of a backup":
        assert (copy(source, f"{target}-first"), copy(f"{target}-first", target)) == (0, 0)
    else:
        copy_live_folder(source, target)


async def recover_leader(bucket, url, leader_id):
    """Start a leader without the command's check, as on a node whose disk the command cannot see."""
    tools = {"clock": SystemClock(), "rng": system_random()}
    wal = open_wal(parse_wal_class("w", url), leader_id, **tools)
    async with await open_store(bucket.as_uri(), **tools) as store:
        try:
            await recover(
                leader_id=leader_id, store=store, wal=wal, limits=Limits(), logger=role_logger("leader"), **tools
            )
        finally:
            await wal.close()


@pytest.mark.parametrize(
    ("kind", "second"),
    [
        pytest.param("file", "branch", marks=pytest.mark.long),
        pytest.param("zones", "branch", marks=pytest.mark.long),
        ("file", "backup"),
        ("zones", "backup"),
        ("file", "backup of a backup"),
        ("file", "cp -a"),
    ],
)
def test_a_fork_with_the_originals_wal_is_refused_and_does_it_no_harm(serve, tmp_path, kind, second):
    wal = wal_url(tmp_path / "wal", kind)
    prod = with_topic(serve(tmp_path / "prod", wal))
    fork(second, tmp_path / "prod", tmp_path / "fork")
    write(prod, b"acknowledged")
    leader_id = prod.leader_of(TOPIC, 0)
    with pytest.raises(ForeignWalError, match=r"belongs to the cluster in \S+/prod .* not to .* in \S+/fork"):
        check(tmp_path / "fork", wal)
    with pytest.raises(ForeignWalError):
        prod.run(recover_leader(tmp_path / "fork", wal, leader_id))
    write(prod, b"not fenced")
    prod.kill_leader(leader_id)
    assert records(prod) == [b"acknowledged", b"not fenced"]


@pytest.mark.parametrize("kind", ["file", "zones"])
def test_a_backup_starts_on_an_empty_wal_and_then_needs_it(serve, tmp_path, kind):
    prod = with_topic(serve(tmp_path / "prod", wal_url(tmp_path / "wal", kind)))
    write(prod, b"old")
    prod.stop()
    fork("backup", tmp_path / "prod", tmp_path / "backup")
    backup = serve(tmp_path / "backup", wal_url(tmp_path / "new-wal", kind))
    assert records(backup) == [b"old"]
    backup.stop()
    with pytest.raises(InvalidError, match=r"creating the empty file \S+/fence|have no data for leader"):
        check(tmp_path / "backup", wal_url(tmp_path / "unmounted", kind))


def test_an_empty_fence_file_gives_a_lost_wal_up(serve, tmp_path):
    prod = with_topic(serve(tmp_path / "prod", wal_url(tmp_path / "wal", "file")))
    write(prod, b"flushed")
    prod.stop()
    for folder in (tmp_path / "wal").glob("a/leader-*"):
        shutil.rmtree(folder)
        folder.mkdir()
        (folder / "fence").touch()
    assert records(serve(tmp_path / "prod", wal_url(tmp_path / "wal", "file"))) == [b"flushed"]


def test_a_leftover_folder_of_a_leader_that_is_not_needed_only_causes_a_warning(serve, tmp_path, caplog):
    wal = wal_url(tmp_path / "wal", "file")
    with_topic(serve(tmp_path / "prod", wal)).stop()
    PosixDisk(tmp_path / "wal" / "a", "leader-000009").write_fence(*encode_fence_mark(9, 4))
    check(tmp_path / "prod", wal)
    assert "Leader 9 will not be able to start" in caplog.text


def test_an_old_copy_in_the_buckets_place_is_refused_the_newer_wal(serve, tmp_path):
    wal = wal_url(tmp_path / "wal", "file")
    with_topic(serve(tmp_path / "prod", wal)).stop()
    shutil.copytree(tmp_path / "prod", tmp_path / "old")
    restarted = serve(tmp_path / "prod", wal)
    write(restarted, b"newer")
    restarted.stop()
    shutil.rmtree(tmp_path / "prod")
    (tmp_path / "old").rename(tmp_path / "prod")
    with pytest.raises(ForeignWalError, match="has never run leader"):
        check(tmp_path / "prod", wal)
    assert run(["store", "adopt-wal", "--store", str(tmp_path / "prod"), "--wal", wal, "--yes"]) != 0


@pytest.mark.parametrize("kind", ["file", "zones"])
def test_a_backup_adopts_the_wal_of_a_lost_bucket_with_its_records(serve, tmp_path, kind):
    prod = with_topic(serve(tmp_path / "prod", wal_url(tmp_path / "wal", kind)))
    fork("backup", tmp_path / "prod", tmp_path / "backup")
    write(prod, b"unflushed")
    copy_live_folder(tmp_path / "wal", tmp_path / "survivor")
    prod.stop()
    wal = wal_url(tmp_path / "survivor", kind)
    assert run(["store", "adopt-wal", "--store", str(tmp_path / "backup"), "--wal", wal, "--yes"]) == 0
    assert records(serve(tmp_path / "backup", wal)) == [b"unflushed"]
    with pytest.raises(ForeignWalError):
        check(tmp_path / "prod", wal)


def test_a_new_branch_has_nothing_of_a_deleted_one_in_its_folder(make_cluster, tmp_path):
    def serve_with_defaults(name):
        config = with_default_wals(ClusterConfig(store=str(tmp_path / name)))
        check_store(config, is_alone=True)
        return make_cluster(store_url=config.store, wal=config.wal, default_wal=config.default_wal, leaders_per_class=1)

    parent = with_topic(serve_with_defaults("data"))
    write(parent, b"real")
    parent.stop()
    fork("branch", tmp_path / "data", tmp_path / "try")
    first = serve_with_defaults("try")
    write(first, b"experiment")
    first.stop()
    assert run(["branch", "delete", str(tmp_path / "try"), "--yes"]) == 0
    assert not (tmp_path / "try-wal").exists()
    fork("branch", tmp_path / "data", tmp_path / "try")
    assert records(serve_with_defaults("try")) == [b"real"]


@pytest.mark.parametrize("has_records", [True, False])
def test_deleting_a_branch_leaves_another_clusters_wal_beside_it_alone(serve, tmp_path, capsys, has_records):
    mount = tmp_path / "try-wal"
    mount.mkdir()
    with_topic(serve(tmp_path / "prod", f"{mount.as_uri()}?segment=1MiB")).stop()
    for record in [] if has_records else list(mount.glob("*/owner")):
        record.unlink()
    fork("branch", tmp_path / "prod", tmp_path / "try")
    before = sorted(mount.rglob("*"))
    assert run(["branch", "delete", str(tmp_path / "try"), "--yes"]) == 0
    assert sorted(mount.rglob("*")) == before != []
    assert "try-wal was not removed" in " ".join(capsys.readouterr().err.split())


@pytest.mark.parametrize("name", ["e163bbd-file", "3734e0ec-file", "a3b1765c-file", "a3b1765c-zones"])
def test_the_wal_of_an_earlier_version_opens_for_its_own_cluster_only(serve, tmp_path, name):
    """Each archive has a bucket and its WAL, as a crash of that version left them. The second record is only in the
    WAL."""
    with zipfile.ZipFile(GOLDEN_BUCKETS / f"unflushed-{name}.zip") as archive:
        archive.extractall(tmp_path)
    wal = wal_url(tmp_path / "wal", name.partition("-")[2])
    fork("backup", tmp_path / "bucket", tmp_path / "backup")
    for other in ("backup", "new"):
        with pytest.raises(ForeignWalError, match="was written by another cluster"):
            check(tmp_path / other, wal)
    assert records(serve(tmp_path / "bucket", wal)) == [b"flushed", b"unflushed"]
    with pytest.raises(ForeignWalError, match="belongs to the cluster in"):
        check(tmp_path / "backup", wal)


@pytest.mark.parametrize("kind", ["backup", "backup of a backup"])
def test_a_backup_is_not_copied_over_an_original_that_has_no_id(tmp_path, capsys, kind):
    with zipfile.ZipFile(GOLDEN_BUCKETS / "unflushed-a3b1765c-file.zip") as archive:
        archive.extractall(tmp_path)
    original, backup = tmp_path / "bucket", tmp_path / "backup"
    fork(kind, original, backup)
    status = copy(backup, original)
    check(original, wal_url(tmp_path / "wal", "file"))  # as a backup, it would be refused its own WAL
    assert status != 0
    assert "a cluster of its own" in " ".join(capsys.readouterr().err.split())
    shutil.rmtree(original)
    assert (copy(backup, original), copy(backup, original)) == (0, 0)


def test_a_copy_leaves_another_cluster_and_a_served_backup_alone(serve, tmp_path, capsys):
    for name in ("prod", "billing"):
        serve(tmp_path / name, "object:").stop()
    fork("backup", tmp_path / "prod", tmp_path / "backup")
    assert copy(tmp_path / "prod", tmp_path / "backup") == 0

    def assert_refused(source, target, reason):
        before = sorted((tmp_path / target).rglob("*"))
        capsys.readouterr()
        assert copy(tmp_path / source, tmp_path / target) != 0
        assert reason in " ".join(capsys.readouterr().err.split())
        assert sorted((tmp_path / target).rglob("*")) == before

    assert_refused("prod", "billing", "holds the cluster")
    assert_refused("billing", "backup", "holds the cluster")
    assert_refused("backup", "prod", "a cluster of its own")
    assert_refused("prod", "prod", "both refer to")
    serve(tmp_path / "backup", "object:").stop()
    assert_refused("prod", "backup", "a cluster of its own")


@pytest.mark.parametrize(
    "command", ["copy --to {}/backup --from", "check --store", "adopt-wal --yes --wal file://{} --store"]
)
def test_a_place_without_a_cluster_is_an_error(tmp_path, capsys, command):
    (tmp_path / "mount").mkdir()
    assert run(["store", *(word.format(tmp_path) for word in command.split()), str(tmp_path / "mount")]) != 0
    printed = capsys.readouterr()
    assert "There is no Raylog cluster in" in printed.err
    assert "nothing is missing" not in printed.out
