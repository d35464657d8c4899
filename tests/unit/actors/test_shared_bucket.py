"""An NFS mount that hides other machines' changes to a directory bucket is accepted only on a single machine."""

import pytest

from raylog.actors import ray_internals, shared_bucket
from raylog.actors.startup.deployment import check_store
from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
from tests.unit.storage.test_mounts import mount


@pytest.fixture
def on_node(tmp_path, monkeypatch):
    """Switch to a node with the given address and mount options."""
    stored = {}
    monkeypatch.setattr(ray_internals, "kv_get", lambda key, _: stored.get(key))
    monkeypatch.setattr(ray_internals, "kv_put", lambda key, value, _: stored.update({key: value}))
    monkeypatch.setattr(ray_internals, "kv_delete", lambda key, _: stored.pop(key, None))

    def switch(address, options):
        monkeypatch.setattr(shared_bucket, "_own_address", lambda: address)
        mount(monkeypatch, (tmp_path, "nfs4", options))
        shared_bucket.require_safe_bucket.cache_clear()

    return switch


def test_a_cluster_that_starts_on_a_default_mount_stays_on_its_machine(on_node, tmp_path):
    on_node("head", "hard")
    config = ClusterConfig(store=tmp_path.as_uri())
    with pytest.raises(InvalidError, match="'-o lookupcache=none'"):
        check_store(config)
    check_store(config, is_alone=True)
    check_store(config, is_one_machine=True)
    shared_bucket.record_sole_machine(config.store)
    shared_bucket.require_safe_bucket(tmp_path)
    on_node("worker", "hard,lookupcache=none")
    with pytest.raises(InvalidError, match="NFS mount on head"):
        shared_bucket.require_safe_bucket(tmp_path)


def test_each_node_checks_its_own_mount(on_node, tmp_path):
    on_node("head", "hard,lookupcache=none")
    shared_bucket.record_sole_machine(tmp_path.as_uri())
    on_node("worker", "hard,lookupcache=none")
    shared_bucket.require_safe_bucket(tmp_path)
    on_node("other", "hard,lookupcache=none,nocto")
    with pytest.raises(InvalidError, match="'-o cto'"):
        shared_bucket.require_safe_bucket(tmp_path)


def test_a_wal_on_a_soft_mount_is_refused_even_on_one_machine(on_node, tmp_path):
    on_node("head", "soft")
    wal = {"object": "object:", "file": tmp_path.as_uri()}
    with pytest.raises(InvalidError, match="'-o hard'"):
        check_store(ClusterConfig(store=(tmp_path / "bucket").as_uri(), wal=wal, default_wal="file"), is_alone=True)
    check_store(ClusterConfig(store=(tmp_path / "bucket").as_uri(), wal=wal, default_wal="object"), is_alone=True)
