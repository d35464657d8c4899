"""Reads the cluster's state from Ray's GCS, and uses its key-value store."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from raylog.actors.ray_internals.names import private


def actor_row(actor: Any) -> Mapping[str, Any]:
    """Return the GCS's row for an actor handle. The public state API would need Ray's dashboard."""
    return dict(private("ray._private.state:actors")(actor._actor_id.hex()))


def node_infos(timeout_s: float) -> Iterable[Any]:
    """Return the GCS's record of every node. Unlike ``ray.nodes()``, it includes the start and end times."""
    return list(private("ray._private.worker:global_worker").gcs_client.get_all_node_info(timeout=timeout_s).values())


def draining_node_ids() -> Collection[str]:
    return frozenset(private("ray._private.state:state.get_draining_nodes")())


def reserved_node_ids() -> Collection[str]:
    """Return the nodes on which tasks, actors or placement groups hold CPUs or GPUs."""
    totals = private("ray._private.state:total_resources_per_node")()
    return {
        node_id
        for node_id, free in private("ray._private.state:available_resources_per_node")().items()
        if any(free.get(name, 0) < totals.get(node_id, {}).get(name, 0) for name in ("CPU", "GPU"))
    }


def session_in_redis(address: str, password: str) -> bytes | None:
    """Return the name of the session that a new head would resume from Redis, or None if it would start a new cluster.

    The environment names the storage namespace. If Redis is unavailable, Ray may end the process.
    """
    host, port, uses_tls = private("ray._private.services:get_address")(address)
    config = private("ray._private.services:serialize_config")({})
    read = private("ray._raylet:get_session_key_from_storage")
    session: bytes | None = read(host, int(port), "", password, uses_tls, config, b"session_name")
    return session


def clear_redis(address: str, password: str, namespace: str) -> bool:
    """Delete a storage namespace from Redis, and return whether that succeeded."""
    host, port, uses_tls = private("ray._private.services:get_address")(address)
    return bool(private("ray._private.gcs_utils:cleanup_redis_storage")(host, int(port), password, uses_tls, namespace))


def has_autoscaler_v2() -> bool:
    return bool(private("ray.autoscaler.v2.utils:is_autoscaler_v2")())


def system_config() -> Mapping[str, Any]:
    """Return the settings that the head passes to all nodes (``ray start --system-config``)."""
    return dict(private("ray._private.state:state.get_system_config")())


def is_ray_client() -> bool:
    """Return whether this process is connected through Ray Client (``ray://``)."""
    return bool(private("ray.util.client:ray").is_connected())


def kv_get(key: str, namespace: str) -> bytes | None:
    """Read a value from the GCS's key-value store, which outlives every actor."""
    value: bytes | None = private("ray.experimental.internal_kv:_internal_kv_get")(key, namespace=namespace)
    return value


def kv_put(key: str, value: bytes, namespace: str) -> None:
    private("ray.experimental.internal_kv:_internal_kv_put")(key, value, namespace=namespace)


def kv_delete(key: str, namespace: str) -> None:
    private("ray.experimental.internal_kv:_internal_kv_del")(key, namespace=namespace)


class GcsReader:
    """Reads from a GCS without joining its cluster. Each call raises OSError if the GCS does not respond in time."""

    def __init__(self, address: str, timeout_s: float) -> None:
        self._address, self._timeout_s = address, timeout_s
        self._client: Any = None

    def cluster_id(self) -> str:
        with self._connected() as client:
            return str(client.cluster_id.hex())

    def live_nodes(self) -> list[Any]:
        """Return the GCS's record of every live node."""
        alive = private("ray.core.generated.gcs_pb2:GcsNodeInfo").ALIVE
        with self._connected() as client:
            return list(client.get_all_node_info(timeout=self._timeout_s, state_filter=alive).values())

    def kv_get(self, key: str, namespace: str) -> bytes | None:
        with self._connected() as client:
            value: bytes | None = client.internal_kv_get(key.encode(), namespace.encode(), timeout=self._timeout_s)
            return value

    @contextmanager
    def _connected(self) -> Iterator[Any]:
        from ray.exceptions import RayError

        try:
            self._client = self._client or private("ray._raylet:GcsClient")(address=self._address)
            yield self._client
        except RayError as error:
            self._client = None  # the next GCS may belong to another cluster
            raise OSError(str(error)) from error
