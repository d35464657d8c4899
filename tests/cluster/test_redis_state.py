"""The Helm chart's reconciler finds a real Ray cluster's state in Redis, and clears it."""

from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from deploy.helm.raylog.files import reconciler
from deploy.helm.raylog.files.reconciler import Release
from raylog.lab.ray_cluster import RayCluster
from tests.harness.redis_server import RedisServer


def redis_state(action: str, address: str, namespace: str) -> bool:
    cluster = {"spec": {"gcsFaultToleranceOptions": {"redisAddress": address}}}
    return Release.redis_state(Mock(), action, cluster, namespace)


has_gcs_state = partial(redis_state, "find")


def test_only_a_redis_that_serves_the_clusters_state_has_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    password = tmp_path / "password"
    monkeypatch.setattr(reconciler, "REDIS_PASSWORD", password)
    monkeypatch.setenv("RAY_redis_db_connect_retries", "1")
    with RedisServer(tmp_path) as redis:
        store = redis.gcs_store
        address, namespace = store.environment["RAY_REDIS_ADDRESS"], store.environment["RAY_external_storage_namespace"]
        password.write_text(store.head_options[0].removeprefix("--redis-password="), encoding="utf-8")
        assert not has_gcs_state(address, namespace)
        cluster = RayCluster(tmp_path, store)
        try:
            cluster.add_node("head", is_head=True)
        finally:
            cluster.close()
        assert has_gcs_state(address, namespace)
        assert not has_gcs_state(address, "another-cluster")
        right = password.read_text(encoding="utf-8")
        password.write_text("wrong", encoding="utf-8")
        assert not has_gcs_state(address, namespace)
        password.write_text(right, encoding="utf-8")
        assert redis_state("clear", address, namespace)
        assert not has_gcs_state(address, namespace)
    assert not has_gcs_state(address, namespace)
