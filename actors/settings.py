"""Defines the actor names, and the environment variables that tune Ray for a data plane. Ray reads the variables on
import.

``raylog ray`` sets all of them for a whole node. On any other Ray cluster, only Raylog's own workers get their part
(actors/ray_settings.py). docs/guides/own-ray-cluster.md lists what each variable costs other jobs.
"""

import os
import secrets
import shlex
import sys
from collections.abc import Container, Iterable, Mapping, MutableMapping, Sequence
from typing import Any
from urllib.parse import urlsplit

from raylog.actors.startup.ray_hook import USE_TLS, uses_tls

NAMESPACE = "raylog"
CONTROLLER_NAME = "raylog-controller"
LEADER_PREFIX = "raylog-leader-"
GATEWAY_PREFIX = "raylog-gateway-"
STANDBY_PREFIX = "raylog-standby-"
RESERVE_PREFIX = "raylog-reserve-"
ROLE_PREFIXES = (GATEWAY_PREFIX, LEADER_PREFIX, STANDBY_PREFIX, RESERVE_PREFIX)
"""The actors that the controller starts."""
SETTINGS_KEY = "settings"
"""The key under which Ray stores the running deployment's id and settings (actors/launcher.py)."""
RELEASE_KEY = "release"
"""The key under which Ray stores the deployment's release number, as plain text (actors/release.py)."""

SOCKETS_FOLDER = "sockets"
"""The subdirectory of a node's run directory that holds the roles' Unix sockets."""

CLOSE_S_MAX = 20.0
"""How long a role may take to close gracefully before it is killed."""

TASK_VARIABLE = "RAYLOG_TASK_WORKER"
"""The environment variable that marks a worker as running only batch tasks."""

TASK_OPTIONS: dict[str, Any] = {
    "num_cpus": 0,
    "max_retries": 0,
    "runtime_env": {"env_vars": {TASK_VARIABLE: "1"}},
}
"""The Ray options for batch tasks. Their runtime environment differs from the roles', so Ray runs them in separate
workers and leaves the spare workers (actors/process/spares.py) for restarting leaders."""


def leader_name(leader_id: int, incarnation: int) -> str:
    """Return a leader's Ray actor name.

    ``incarnation`` increases each time the controller replaces the leader, so that the successor gets a new name and
    can start alongside the hung actor (docs/internals/processes.md).
    """
    return f"{LEADER_PREFIX}{leader_id:06d}.{incarnation}"


def leader_incarnations(names: Iterable[str], leader_id: int) -> list[int]:
    """Return the incarnation numbers of one leader's actors among ``names``, oldest first. Each replacement of a leader
    gets the next number."""
    stem = leader_name(leader_id, 0).removesuffix("0")
    return sorted(int(name.removeprefix(stem)) for name in names if name.startswith(stem))


def newest_incarnation(names: Iterable[str], leader_id: int) -> int:
    """Return the incarnation number of a leader's newest actor among the Ray actor ``names``, or 0 if it has none. The
    number increases each time the controller replaces the leader."""
    return max(leader_incarnations(names, leader_id), default=0)


def gateway_name(node_id: str, index: int) -> str:
    return f"{GATEWAY_PREFIX}{node_id}-{index}"


PRELOAD_VARIABLE = "RAY_preload_python_modules"
WARM_MODULE = "raylog.actors.warm"
BUCKET_CLIENTS = {
    "s3": "raylog.storage.stores.s3.s3_store",
    "gs": "raylog.storage.stores.clouds.google_bucket",
    "az": "raylog.storage.stores.clouds.azure_bucket",
}
"""The slow-to-import client module for each bucket URL scheme."""

_NICENESS = "RAY_worker_niceness"
_GCS_TIMEOUT = "RAY_gcs_rpc_server_reconnect_timeout_s"
_MEMORY_MONITOR = "RAY_memory_monitor_refresh_ms"
_HEALTH_CHECKS = "RAY_health_check_failure_threshold"
_WITHOUT_HEAD_S_MAX = 7 * 86_400
"""How long nodes wait for the head. In milliseconds, this still fits into 31 bits."""

_WORKER_ENVIRONMENT = {
    PRELOAD_VARIABLE: WARM_MODULE,
    _NICENESS: "0",
    _GCS_TIMEOUT: str(_WITHOUT_HEAD_S_MAX),
    # With task events, Ray's Global Control Service (GCS) grows with every actor call.
    "RAY_task_events_report_interval_ms": "0",
    "RAY_enable_metrics_collection": "0",
    "RAY_event_stats": "0",
    "RAY_ROTATION_MAX_BYTES": str(16 << 20),
    "RAY_ROTATION_BACKUP_COUNT": "2",
    # Make malloc and Arrow's allocator keep freed blocks, because touching fresh pages costs more than copying.
    "MALLOC_MMAP_THRESHOLD_": str(256 << 20),
    "MALLOC_TRIM_THRESHOLD_": str(512 << 20),
    "MALLOC_ARENA_MAX": "2",
    "MIMALLOC_PURGE_DELAY": "1000",
    # Otherwise Arrow's allocator takes a huge page wherever it touches its arena, and a process grows for hours.
    "MIMALLOC_ALLOW_THP": "0",
}
"""The settings that each worker reads from its own environment."""

_NODE_ENVIRONMENT = {
    _MEMORY_MONITOR: "0",
    # Allow three minutes of silence, because a connection can take a minute to recover from a one-minute outage.
    # Failover does not wait for this timeout (docs/internals/processes.md).
    _HEALTH_CHECKS: "14",
    "RAY_health_check_period_ms": "3000",
    "RAY_health_check_timeout_ms": "10000",
    # Otherwise the GCS forgets the subscriptions of processes that were cut off for five minutes, and they never learn
    # of another actor's restart or node's death.
    "RAY_subscriber_timeout_ms": str(_WITHOUT_HEAD_S_MAX * 1000),
    # Otherwise each round of object compaction spends two CPU seconds on a new worker.
    "RAY_idle_worker_killing_time_threshold_ms": "60000",
    "RAY_agent_register_timeout_ms": "120000",
    # At the default of 5 s, dashboard statistics are two thirds of an idle cluster's cross-zone traffic.
    "REPORTER_UPDATE_INTERVAL_MS": "60000",
    "RAY_maximum_gcs_dead_worker_cached_count": "1000",
    "RAY_maximum_gcs_destroyed_actor_cached_count": "1000",
    # Otherwise a node whose image has a newer patch release of Python cannot join.
    "RAY_DEFAULT_PYTHON_VERSION_MATCH_LEVEL": "minor",
    # Otherwise each node posts its events to the dashboard over HTTP, with Ray's token in plain text.
    "RAY_event_log_reporter_enabled": "0",
    "RAY_USAGE_STATS_ENABLED": "0",
    "RAY_DEDUP_LOGS": "0",
}
"""The settings that have no effect in a worker's environment."""

NEEDED_SETTINGS = {
    _NICENESS: "Raylog's processes run at nice 15",
    PRELOAD_VARIABLE: "there are no spare workers, so failover takes seconds longer",
    _GCS_TIMEOUT: "a node stops serving after a minute without Ray's head",
    _MEMORY_MONITOR: "Ray may kill Raylog's processes when other jobs fill a node's memory",
    _HEALTH_CHECKS: "Ray shuts down a node after a network outage of about a minute",
}
"""The settings that affect clients, each with the consequence of its absence. All others only save resources."""
SETTINGS_ADVICE = (
    "Set these variables when you next start Ray. They also affect other jobs: to keep one of Ray's defaults "
    "without this warning, set it explicitly."
)
PLAINTEXT_ADVICE = (
    "Restart Ray with 'raylog ray start', and leave RAY_USE_TLS unset. If a platform starts Ray, enable Ray's TLS "
    "there, or encrypt the network between the nodes."
)


def missing_settings(worker: Container[str], raylet: Container[str], *, is_head: bool) -> tuple[str, ...]:
    """Return the needed settings that a node lacks, given the names that are set for a role's worker and its raylet."""
    readers = {_NICENESS: worker, PRELOAD_VARIABLE: worker, _GCS_TIMEOUT: raylet, _MEMORY_MONITOR: raylet}
    if is_head:
        readers[_HEALTH_CHECKS] = raylet  # the GCS was started with the same environment
    return tuple(name for name, present in readers.items() if name not in present)


def describe_missing(by_node: Mapping[str, Container[str]]) -> list[str]:
    """Return a sentence for each needed setting that some node lacks, given the missing settings of each node."""
    values, sentences = _WORKER_ENVIRONMENT | _NODE_ENVIRONMENT, []
    for name, consequence in NEEDED_SETTINGS.items():
        if nodes := [node for node, missing in by_node.items() if name in missing]:
            sentences.append(f"Ray runs without {name}={values[name]} on {_describe_nodes(nodes)}: {consequence}.")
    return sentences


def missing_tls(environ: Mapping[str, str], *, has_tls_listener: bool) -> tuple[str, ...]:
    """Return ``RAY_USE_TLS`` as a missing setting if a node's calls are in plain text. An operator may have disabled it
    explicitly, which is reported only if it would undermine a listener's TLS."""
    is_accepted = uses_tls(environ) or (USE_TLS in environ and not has_tls_listener)
    return () if is_accepted else (USE_TLS,)


def describe_plaintext(by_node: Mapping[str, Container[str]]) -> str:
    """Return a sentence if Ray's calls are in plain text, given the missing settings of each node."""
    if nodes := [node for node, missing in by_node.items() if USE_TLS in missing]:
        return (
            f"Ray's own calls are in plain text on {_describe_nodes(nodes)}: between nodes, they carry Ray's token, "
            "the cluster's secret and SCRAM credentials."
        )
    return ""


def _describe_nodes(nodes: Sequence[str]) -> str:
    return nodes[0] if len(nodes) == 1 else f"{len(nodes)} nodes, such as {min(nodes)}"


def warms_up(preloaded: str) -> bool:
    """Return whether this value of ``PRELOAD_VARIABLE`` makes idle workers into spare workers."""
    return WARM_MODULE in preloaded.split(",")


def worker_environment(store: str) -> dict[str, str]:
    """Return the settings of Raylog's workers. They preload the client for the bucket URL ``store``, which can take
    half a second to import."""
    client = BUCKET_CLIENTS.get(urlsplit(store).scheme)
    return _WORKER_ENVIRONMENT | ({PRELOAD_VARIABLE: f"{WARM_MODULE},{client}"} if client else {})


def prepare_environment(environ: MutableMapping[str, str], *, store: str = "s3://") -> None:
    """Add Raylog's defaults to ``environ``, keeping the user's values. Call this before importing ``ray``."""
    for name, value in (worker_environment(store) | _NODE_ENVIRONMENT).items():
        environ.setdefault(name, value)


def restrict_access(environ: MutableMapping[str, str]) -> None:
    """Set environment variables that keep other machines and users out of the private Ray that Raylog starts. Ray then
    listens only on the loopback interface, and requires a token.

    Ray stays on the loopback interface only if multi-node clusters are disabled. Despite its name,
    ``RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER=0`` disables them on Linux too.
    """
    environ["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"
    require_token(environ)


def require_token(environ: MutableMapping[str, str]) -> None:
    """Enable token authentication for a Ray whose nodes are all on this machine, and generate a token unless the user
    has set one. Its calls never reach a network, so they need no TLS."""
    environ["RAY_AUTH_MODE"] = "token"
    environ.setdefault(USE_TLS, "0")
    if not (environ.get("RAY_AUTH_TOKEN") or environ.get("RAY_AUTH_TOKEN_PATH")):
        environ["RAY_AUTH_TOKEN"] = secrets.token_hex(32)


def exports(environ: Mapping[str, str]) -> str:
    """Return shell commands that export Raylog's environment variables for Ray, except those already in ``environ``.

    Before a plain ``ray start``, run:

        eval "$(python -m raylog.actors.settings)"
    """
    prepared = dict(environ)
    prepare_environment(prepared)
    missing = {name: value for name, value in prepared.items() if name not in environ}
    return "".join(f"export {name}={shlex.quote(value)}\n" for name, value in missing.items())


if __name__ == "__main__":
    sys.stdout.write(exports(os.environ))
