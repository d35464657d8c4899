"""Starts Ray with Raylog's settings, storage for its Global Control Service (GCS), a higher open-file limit and longer
timeouts.

By default, Ray abandons a node that has not registered within 30 s, and a raylet exits if its agents have not started
within 15 s. A busy machine needs longer.

For an embedded Ray, this module also detects the exit of an essential process and can kill the rest. Without a raylet
no role is restarted, and a GCS without external storage loses its state. All durable state is in the bucket and the
WAL, so recovery is a full restart, which takes seconds.
"""

import os
import sys
from collections.abc import Callable, Mapping, MutableMapping, Sequence

from raylog.actors import ray_internals
from raylog.actors.settings import CLOSE_S_MAX, NAMESPACE, prepare_environment
from raylog.actors.startup.cluster_token import use_cluster_token
from raylog.actors.startup.deployment import POLL_S, READY_TIMEOUT_S, first_line
from raylog.actors.startup.ray_boot import NodeState
from raylog.actors.startup.ray_down import has_cluster_file
from raylog.actors.startup.ray_hook import use_cluster_tls
from raylog.actors.startup.ray_supervisor import Supervisor, log_to_stderr
from raylog.model.errors import RetryError
from raylog.model.runtime import system
from raylog.model.runtime.clock import SystemClock, block

_OBJECT_STORE_BYTES = 80 << 20  # Ray's minimum is 75 MiB, and Raylog does not use it

NEEDED = {"raylet": "raylet", "gcs_server": "GCS"}
"""Ray's essential processes, mapping each internal name to the name in Ray's documentation."""
_OPEN_FILES = 65536
_SUPERVISE = "--supervise"


def start_ray(cpus: int, labels: Mapping[str, str] | None = None, *, workers: int | None = None) -> None:
    """Start a single-node Ray cluster that exits with this process. Call ``prepare_environment`` first.

    ``workers`` is the number of workers to prestart concurrently, or None for one per CPU. Raises RetryError if Ray
    fails to start.
    """
    import ray

    ray_internals.wait_for_slow_starts(READY_TIMEOUT_S, POLL_S)
    os.environ["RAY_USAGE_STATS_ENABLED"] = "0"
    ray_internals.skip_unused_dashboard_server()
    ray_internals.print_ray_errors_to_stderr()
    try:
        with ray_internals.without_unneeded_processes(cpus if workers is None else workers):
            ray.init(
                address="local",  # otherwise Ray would join any cluster on this machine, even another user's
                num_cpus=cpus,
                include_dashboard=False,
                object_store_memory=_OBJECT_STORE_BYTES,
                log_to_driver=False,
                configure_logging=False,
                namespace=NAMESPACE,
                labels=dict(labels or {}),
                _node_ip_address="127.0.0.1",
            )
    except Exception as error:
        raise RetryError(
            f"Ray did not start here ({first_line(error)}): try again, perhaps when the machine is less busy; "
            "see Ray's logs for details (session_latest/logs under /tmp/ray or RAY_TMPDIR)."
        ) from error


def check_processes() -> None:
    """Raise RetryError if the embedded Ray's raylet or GCS has exited. Do nothing if Ray is not embedded."""
    for kind, title in NEEDED.items():
        for process in ray_internals.embedded_processes(kind):
            code = process.poll()
            if code is not None:
                raise RetryError(
                    f"Ray's {title} has exited ({_describe_exit(code)}). Roles cannot be restarted without it, "
                    "so this server is shutting down. "
                    "Start it again: all acknowledged records are in the bucket or the WAL."
                )


def _describe_exit(code: int) -> str:
    return f"signal {-code}" if code < 0 else f"exit code {code}"


def end_processes(is_free: Callable[[], bool]) -> None:
    """Kill the embedded Ray's processes with SIGKILL, then wait, with a timeout, until ``is_free`` reports that the
    gateways have released their ports.

    The roles exit by themselves when they notice that the raylet is gone (``end_with_parent``). Ray's agents may keep
    retrying the GCS for a minute, but they serve no clients.
    """
    ray_internals.kill_embedded_processes()
    for _ in range(int(CLOSE_S_MAX / POLL_S)):
        if is_free():
            return
        block(POLL_S)


def run_ray(arguments: Sequence[str]) -> None:
    """Run Ray's command line with Raylog's settings, and exit when it finishes.

    ``ray start`` runs under a supervisor (ray_supervisor.py) if it has ``--supervise``, ``--block`` or a cluster file.
    With or without one, a head gets the guard of its GCS (ray_guard.py), and every node requires the token and
    TLS (node_access.py). Raises InvalidError if the node lacks the token, or cannot join its head.
    """
    if arguments[:1] != ["start"]:
        use_cluster_tls(os.environ)
        return run_ray_here(arguments)
    is_blocking, is_supervised = "--block" in arguments, _SUPERVISE in arguments
    arguments = [word for word in arguments if word not in ("--block", _SUPERVISE)]
    if "--help" in arguments:
        return run_ray_here(arguments)
    from raylog.actors.startup.node_access import require_node_token, secure_node  # a slow import

    use_cluster_token(arguments, os.environ)
    require_node_token(arguments, os.environ)
    if not (is_blocking or is_supervised or has_cluster_file(arguments)):
        arguments = secure_node(arguments, os.environ)
        return run_ray_here(arguments, _guard_gcs_in_log_monitor) if "--head" in arguments else run_ray_here(arguments)
    log_to_stderr()
    supervisor = Supervisor(arguments, SystemClock())
    if not is_blocking:
        sys.exit(supervisor.run_in_background(NodeState.of_this_machine()))
    sys.exit(supervisor.run_in_foreground(NodeState.of_this_machine()) if is_supervised else supervisor.run_once())


def _guard_gcs_in_log_monitor() -> None:
    ray_internals.start_log_monitor_through("raylog.actors.startup.ray_log_monitor")


def run_ray_here(arguments: Sequence[str], before: Callable[[], None] = lambda: None) -> None:
    """Run Ray's command line in this process, and exit when it finishes. ``ray start`` gets longer timeouts, a higher
    open-file limit and, on the head, persistent storage for the GCS. ``before`` may import Ray."""
    prepare_environment(os.environ)
    if arguments[:1] == ["start"]:
        if "--head" in arguments:
            ray_internals.start_autoscaler_through("raylog.actors.ray_monitor")
            persist_gcs(os.environ)
            ray_internals.skip_unused_dashboard_server()
        system.raise_open_files_limit(_OPEN_FILES)  # Ray's processes inherit it
        ray_internals.wait_for_slow_starts(READY_TIMEOUT_S, POLL_S)
    before()
    from ray.scripts.scripts import cli

    cli(list(arguments), prog_name="ray")


def persist_gcs(environ: MutableMapping[str, str]) -> None:
    """Set the environment variables that make Ray's GCS store its state in the user's home directory, unless other
    storage is configured.

    Without persistent storage, all other nodes exit when the head restarts.
    """
    if "RAY_REDIS_ADDRESS" not in environ and "RAY_gcs_storage" not in environ:
        environ["RAY_gcs_storage"] = "rocksdb"
        environ.setdefault("RAY_gcs_storage_path", os.path.expanduser("~/ray-gcs"))
