"""Runs every role on an embedded single-node Ray cluster, for ``raylog serve``.

Ray's processes exit with the calling process, even if it is killed, so no process is left listening on the server's
port.
"""

import fcntl
import os
import socket
import tempfile
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import replace
from pathlib import Path
from typing import Any

from raylog.actors.nice_task import begin_in_thread
from raylog.actors.process.lasting_errors import raise_reported_refusal
from raylog.actors.settings import prepare_environment, restrict_access
from raylog.actors.startup.deployment import (
    POLL_S,
    Check,
    Step,
    check_store,
    clients_are_served,
    constructor_check,
    registered_addresses,
    require_free_space,
    start_controller,
    wait_until_serving,
)
from raylog.actors.startup.ray_start import check_processes, end_processes, start_ray
from raylog.actors.startup.stopping import require_empty_wals, stop_roles
from raylog.actors.startup.wal_move import with_moved_wal
from raylog.actors.this_node import NODE_LABEL
from raylog.model.config import ClusterConfig, HostPort
from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime import system
from raylog.model.runtime.clock import Clock, block
from raylog.model.security import CredentialAlteration
from raylog.model.settings.listener_keys import LISTENERS
from raylog.model.settings.listener_settings import bind_addresses
from raylog.model.settings.registry_settings import registry_address
from raylog.storage.stores.store_url import local_folder

_NODE_NAME = "local"
"""A fixed node name keeps the broker id stable. Ray's default, the node's address, changes with the network."""

_SINGLE_NODE_ENVIRONMENT = {
    # By default, Ray kills prestarted workers in excess of the CPU count if they have no role after one second.
    "RAY_idle_worker_killing_time_threshold_ms": "10000",
    # Slow down timers that fire up to ten times a second for other nodes, the autoscaler and Ray's object store, none
    # of which is used here.
    "RAY_raylet_report_resources_period_milliseconds": "5000",
    "RAY_ray_syncer_message_refresh_interval_ms": "60000",
    "RAY_gcs_pull_resource_loads_period_milliseconds": "60000",
    "RAY_raylet_check_gc_period_milliseconds": "5000",
    "RAY_object_manager_timer_freq_ms": "5000",
    "RAY_free_objects_period_milliseconds": "5000",
    "RAY_local_fs_monitor_interval_ms": "60000",
    "RAY_kill_idle_workers_interval_ms": "2000",
    "RAY_report_worker_backlog_interval_ms": "60000",
    "RAY_io_context_event_loop_lag_collection_interval_ms": "-1",
    "RAY_debug_dump_period_milliseconds": "600000",
}

_BROKER_DEFAULTS = {
    "group.initial.rebalance.delay.ms": "0",
    "group.streams.initial.rebalance.delay.ms": "0",
}
"""As in Kafka's quickstart, a new group does not wait for more members, because a local trial usually has one
consumer."""


class LocalCluster:
    """Raylog on an embedded Ray. ``start`` returns once clients can connect; ``stop`` closes every role gracefully."""

    def __init__(self, config: ClusterConfig, clock: Clock) -> None:
        self._clock = clock
        self.config = replace(
            config,
            leaders=config.leaders_on(system.usable_cpus()),
            gateways=config.gateways_on(system.usable_cpus() if system.SPREADS_CONNECTIONS else 1),
            run_dir=config.run_dir or tempfile.mkdtemp(prefix="raylog-"),
            broker=_BROKER_DEFAULTS | config.broker,
        )
        self._controller: Any = None
        self._lock = -1

    def start(
        self, users: Sequence[CredentialAlteration], step: Step, check: Check
    ) -> tuple[ClusterConfig, dict[str, HostPort]]:
        """Start Ray and all roles with the SCRAM credentials in ``users``, and wait until clients are served.

        Returns the resolved configuration, and a map from the node's name to its registered address.

        Raises InvalidError for bad input, CorruptError for damaged data, and RetryError on timeout, each with a message
        for the user. Call ``stop`` afterwards, even if startup fails.
        """
        binds = bind_addresses(self.config)
        for bind in binds:
            _require_free(bind, f"the {LISTENERS} setting" if LISTENERS in self.config.broker else "--listen")
        if self.config.metrics:
            _require_free(HostPort.parse(self.config.metrics), "--metrics")
        if self.config.registry:
            _require_free(registry_address(self.config, binds[0].port), "--registry-port")
        self._lock = _lock_folder(self.config.store)
        require_free_space(self.config, step)
        self.config = with_moved_wal(self.config, step)
        Path(self.config.run_dir).mkdir(parents=True, exist_ok=True)
        step(f"checking the bucket {self.config.store}")
        checked = begin_in_thread(lambda: check_store(self.config, is_alone=True), "store-check")
        step("starting Ray")
        self._start_ray(check)
        _result(checked, check)
        check()
        step("starting the controller, the gateways and the leaders")
        self._controller = self._while_ray_lives(lambda: start_controller(self.config, users, is_alone=True))
        status = self._wait_until_serving(binds[0], check)
        return self.config, registered_addresses(status)

    def _start_ray(self, check: Check) -> None:
        for name, value in _SINGLE_NODE_ENVIRONMENT.items():
            os.environ.setdefault(name, value)
        prepare_environment(os.environ, store=self.config.store)
        restrict_access(os.environ)
        import ray  # noqa: F401  (a slow import, during which the command may be interrupted)

        check()
        roles = 1 + self.config.gateways + self.config.leaders
        start_ray(system.usable_cpus(), {NODE_LABEL: os.environ.get("RAYLOG_NODE") or _NODE_NAME}, workers=roles)
        check()

    def _wait_until_serving(self, listen: HostPort, check: Check) -> dict[str, Any]:
        """Wait until every leader has registered and adopted its partitions, and a gateway reports this to clients."""
        check_constructor = self._while_ray_lives(lambda: constructor_check(self._controller))

        def check_all() -> None:
            check()
            self.check()
            check_constructor()

        return wait_until_serving(
            self._controller,
            self._clock,
            check_all,
            lambda _: clients_are_served(listen, self.config),
            POLL_S,
            self.config.run_dir,
            "show why",
        )

    def check(self) -> None:
        """Raise an error with a message for the user if the server must shut down.

        The error is RetryError if an essential Ray process has exited, or RefusedDeploymentError if the deployment must
        not use the bucket.
        """
        check_processes()
        raise_reported_refusal(Path(self.config.run_dir))

    def _while_ray_lives[T](self, work: Callable[[], T]) -> T:
        """Run a blocking Ray call, but raise RetryError as soon as an essential Ray process exits.

        Ray itself would keep retrying its GCS for minutes. This matters at shutdown, because tools such as systemd and
        ``timeout`` signal Ray's processes together with this one.
        """
        return _result(begin_in_thread(work, "asks-ray"), check_processes)

    def stop(self, step: Step) -> None:
        """Close the gateways, then the leaders (which flush to the bucket), then the controller, and finally Ray.

        Roles that have not started yet are killed. A KeyboardInterrupt stops everything immediately. If an essential
        Ray process has exited, the roles cannot be asked to close, so all processes are killed without flushing.

        Raises UnflushedError at the end if acknowledged records may be only in a WAL.
        """
        import ray

        try:
            check_processes()
            if ray.is_initialized():
                self._while_ray_lives(lambda: stop_roles(step, self.config))
        except RetryError, ray.exceptions.RayError:  # A Ray call may fail before the exit is detected.
            step("killing all processes")
            end_processes(lambda: all(map(_is_free, bind_addresses(self.config))))
            require_empty_wals(self.config)
        finally:
            ray.shutdown()
            if self._lock >= 0:
                os.close(self._lock)
                self._lock = -1


def _is_free(address: HostPort) -> bool:
    try:
        _require_free(address, "")
    except InvalidError:
        return False
    return True


def _require_free(address: HostPort, option: str) -> None:
    """Raise InvalidError if ``address`` cannot be bound, naming ``option`` as the way to choose another. Gateways bind
    with SO_REUSEPORT, so without this check a second server would silently share the first one's port."""
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((address.host, address.port))
        except OSError as error:
            raise InvalidError(
                f"The address {address} cannot be used ({error.strerror}): stop the process that listens there, or "
                f"choose another address with {option}."
            ) from error


def _lock_folder(store: str) -> int:
    """Lock a local bucket directory against other servers on this machine, and return the lock's file descriptor.

    Without the lock, a second server would take over the bucket, and the first server's clients would be directed to an
    address that soon goes away. The lock lasts until the descriptor is closed or this process exits. Returns -1 if
    there is nothing to lock. Raises InvalidError if another server holds the lock.
    """
    folder = local_folder(store)
    if folder is None:
        return -1
    try:
        folder.mkdir(parents=True, exist_ok=True)
        lock = os.open(folder, os.O_RDONLY)
    except OSError:  # The bucket check reports the problem with the directory.
        return -1
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        os.close(lock)
        raise InvalidError(
            f"Another server is using the bucket {folder}: stop it, or choose another folder with --store."
        ) from error
    except OSError:
        pass  # This file system does not support locks.
    return lock


def _result[T](doing: "Future[T]", check: Check) -> T:
    """Wait for another thread's result, periodically calling ``check``, which can abort the wait by raising an
    error."""
    while not doing.done():
        check()
        block(POLL_S)
    return doing.result()
