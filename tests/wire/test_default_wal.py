"""The default WAL is on the bucket's volume, also if the bucket is its mount point."""

import errno
import itertools
import os
import shutil
from contextlib import suppress
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.actors.startup.configuration import build_config
from raylog.actors.startup.deployment import check_store
from raylog.actors.startup.wal_move import with_moved_wal
from raylog.model.limits import Limits
from raylog.model.runtime import system
from raylog.storage.stores.local_store import TEMP_FOLDER, WAL_FOLDER, LocalStore
from tests.frozen.archive import NO_UPGRADE_WAIT
from tests.harness.cluster import running
from tests.harness.steady_producer import read_all
from tests.unit.storage.test_mounts import mount

pytestmark = pytest.mark.long

VALUES = [b"<order>"] * 10


class Crash(BaseException):
    pass


def config_of(store, **settings):
    return build_config(None, {"store": str(store), **settings}, "--store", print, joins=False)


def prepared(bucket, warn=pytest.fail):
    """Return the configuration with which ``raylog serve`` starts the roles."""
    config = with_moved_wal(config_of(bucket), warn)
    check_store(config, is_alone=True)
    return config


def contents(folder):
    return {path.relative_to(folder): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.fixture(scope="module")
def crashed(tmp_path_factory):
    """A copy of a running cluster's bucket and sibling WAL, whose records are unflushed."""
    folder = tmp_path_factory.mktemp("crashed")
    live = folder / "live"
    (live / "volume-wal").mkdir(parents=True)
    wal = {"file": f"{(live / 'volume-wal').as_uri()}?segment=1MiB&flush_interval_ms=3600000"}
    options = {"store_url": (live / "volume").as_uri(), "wal": wal, "default_wal": "file", "leaders_per_class": 2}
    with running(folder / "run", **options) as cluster:
        admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
        admin.create_topics([NewTopic("orders", 1, 1)])["orders"].result(20)
        producer = Producer({"bootstrap.servers": cluster.bootstrap})
        for value in VALUES:
            producer.produce("orders", value)
        assert producer.flush(20) == 0
        with cluster.without_leaders(cluster.leader_ids):
            shutil.copytree(live, folder / "copy", ignore=shutil.ignore_patterns(TEMP_FOLDER))
    shutil.rmtree(live)
    assert not any(VALUES[0] in content for content in contents(folder / "copy" / "volume").values())
    return folder / "copy"


@pytest.fixture
def bucket(crashed, tmp_path, monkeypatch):
    shutil.copytree(crashed, tmp_path, dirs_exist_ok=True)
    mount(monkeypatch, (tmp_path / "volume", "ext4", "rw"))
    monkeypatch.setattr(system, "direct_io_flag", lambda: os.O_DIRECT)
    return tmp_path / "volume"


async def test_a_new_wal_is_inside_a_mount_point_and_in_no_listing(tmp_path, monkeypatch):
    (volume := tmp_path / "volume").mkdir()
    (tmp_path / "link").symlink_to(volume)
    mount(monkeypatch, (volume, "ext4", "rw"))
    for store in (volume, tmp_path / "link"):
        assert config_of(store).wal["file"] == (volume / WAL_FOLDER).as_uri()
    assert config_of(volume / "bucket").wal["file"] == (volume / "bucket-wal").as_uri()
    (volume / WAL_FOLDER / "leader-000001").mkdir()
    (volume / WAL_FOLDER / "leader-000001" / "fence").touch()
    store = await LocalStore.open(volume)
    assert not [meta async for meta in store.list("")]
    await store.close()
    mount(monkeypatch)  # as on the host of a container
    assert config_of(volume).wal["file"] == (volume / WAL_FOLDER).as_uri()


def test_an_earlier_wal_moves_with_its_unflushed_records(bucket, make_cluster):
    assert config_of(bucket).wal["file"] == bucket.with_name("volume-wal").as_uri()
    config = prepared(bucket)
    assert config == config_of(bucket) and not bucket.with_name("volume-wal").exists()
    wal = {"file": f"{config.wal['file']}?segment=1MiB"}
    limits = Limits(controller=NO_UPGRADE_WAIT)
    cluster = make_cluster(store_url=config.store, wal=wal, default_wal="file", seed=2, limits=limits)
    assert read_all(cluster.bootstrap, "orders", [0])[0] == VALUES


@pytest.mark.parametrize("fault", [Crash(), OSError(errno.ENOSPC, "injected")], ids=["crash", "full disk"])
def test_a_move_survives_a_fault_at_every_step(bucket, crashed, monkeypatch, fault):
    beside, expected = bucket.with_name("volume-wal"), contents(crashed / "volume-wal")
    for failing_step in itertools.count():
        steps = itertools.count()

        def failing(call, steps=steps, failing_step=failing_step):
            def fail_once(path, *arguments, **options):
                if isinstance(path, Path) and "-wal" in str(path) and next(steps) == failing_step:
                    raise fault
                return call(path, *arguments, **options)

            return fail_once

        config = config_of(bucket)
        with monkeypatch.context() as patch, suppress(Crash):
            for owner, name in ((os, "rename"), (os, "mkdir"), (os, "unlink"), (os, "rmdir"), (shutil, "copyfile")):
                patch.setattr(owner, name, failing(getattr(owner, name)))
            config = with_moved_wal(config, lambda _: None)
            assert contents(Path.from_uri(config.wal["file"])) == expected
        assert prepared(bucket).wal["file"] == (bucket / WAL_FOLDER).as_uri()
        assert contents(bucket / WAL_FOLDER) == expected and not contents(beside)
        if next(steps) <= failing_step:
            break
        shutil.rmtree(bucket / WAL_FOLDER)
        shutil.copytree(crashed / "volume-wal", beside, dirs_exist_ok=True)
    assert failing_step > 10


def test_a_wal_that_the_operator_has_placed_stays(bucket, monkeypatch):
    beside = bucket.with_name("volume-wal")
    declared = config_of(bucket, wal={"file": beside.as_uri()})
    assert with_moved_wal(declared, pytest.fail) == declared
    mount(monkeypatch, (bucket, "ext4", "rw"), (beside, "ext4", "rw"))
    assert prepared(bucket).wal["file"] == beside.as_uri()


def test_a_wal_that_is_spread_over_nodes_stays(bucket):
    beside, warnings = bucket.with_name("volume-wal"), []
    shutil.rmtree(beside / "leader-000001")
    assert with_moved_wal(config_of(bucket), warnings.append).wal["file"] == beside.as_uri()
    assert "lacks some leaders' folders" in warnings[0]
