"""Prepares a process to run a role: logging, the metrics directory, the clock, the bucket and the open-file limit.

Logs and metrics never stop a role or a task. While their files cannot be written, log lines go to standard error, and
metrics stay in memory.
"""

import asyncio
import os
import re
import resource
import stat
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

import psutil

from raylog.actors.settings import SOCKETS_FOLDER
from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
from raylog.model.runtime import system
from raylog.model.runtime.clock import Clock, Random, SystemClock, system_random
from raylog.model.runtime.logs import RoleLogger, fields, open_log, role_logger
from raylog.model.runtime.unexpected import watch_exceptions

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

    from raylog.bucket.primary import PrimaryBucket
    from raylog.model.limits import Limits
    from raylog.model.security import ListenerSecurity
    from raylog.protocol.handshake import ClusterSecret
    from raylog.protocol.relay.files import RelayFiles
    from raylog.protocol.transport.node_listener import OtherNodes
    from raylog.storage.stores.branch_store import BranchStore


_ROOT = 0
_PRIVATE = 0o700
_LIVE_GAUGE = re.compile(r"gauge_live[a-z]*_(?P<pid>[0-9]+)(-[0-9]+)?\.(db|json|new)")
_FILES_PER_CONNECTION = 3
"""File descriptors per connection: the socket, plus two for a ``FileSender`` once file ranges have been sent."""
_OTHER_FILES = 512
"""File descriptors for everything else: Ray's sockets, logs, metrics, and connections to leaders and the bucket."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RoleSetup:
    """The configuration and dependencies that every role needs."""

    config: ClusterConfig
    node_id: str
    clock: Clock
    rng: Random
    limits: "Limits"
    registry: "CollectorRegistry"
    log: RoleLogger

    @property
    def run_dir(self) -> Path:
        return Path(self.config.run_dir)

    @property
    def sockets_dir(self) -> Path:
        """The directory for the Unix sockets of this node's roles. Each actor calls ``make_private`` for it."""
        return self.run_dir / SOCKETS_FOLDER

    async def open_store(self, *, is_proven: bool = False) -> "BranchStore":
        """Open the cluster's bucket. ``is_proven`` means that the cluster has already used the bucket successfully, so
        a rejected first request is not treated as a configuration error. Raises InvalidError on an unsafe mount."""
        from raylog.actors.shared_bucket import require_safe_bucket
        from raylog.storage.stores.store_url import local_folder, open_store

        if (folder := local_folder(self.config.store)) is not None:
            await asyncio.to_thread(require_safe_bucket, folder)
        return await open_store(
            self.config.store,
            clock=self.clock,
            rng=self.rng,
            limits=self.limits,
            registry=self.registry,
            is_proven=is_proven,
        )

    def relay_files(self) -> "RelayFiles | None":
        """Return the relay's folder without accessing it, or None if the cluster has no relay."""
        from raylog.protocol.relay.folder_files import FolderFiles

        return FolderFiles(Path(self.config.relay)) if self.config.relay else None

    def open_primary(self, url: str, cluster_id: str) -> "PrimaryBucket":
        """Open the bucket of this standby cluster's primary."""
        from raylog.bucket.primary import PrimaryBucket

        return PrimaryBucket(url, cluster_id, clock=self.clock, rng=self.rng, limits=self.limits.log)


def metrics_dir(config: ClusterConfig) -> Path:
    """Return the directory in which a node's roles write their metrics."""
    return Path(config.run_dir) / "metrics"


def process_name(role: str, **context: object) -> str:
    """Return the name of a role's log file and restart counter, such as ``leader-3``."""
    return "-".join([role, *map(str, context.values())])


def open_outputs(config: ClusterConfig, role: str, **context: object) -> None:
    """Send this process's log lines and metrics to the run directory."""
    from raylog.model.runtime.metric_files import share_metrics

    folder = metrics_dir(config)
    os.environ["PROMETHEUS_MULTIPROC_DIR"] = str(folder)
    share_metrics(folder)
    with suppress(OSError):
        folder.mkdir(parents=True, exist_ok=True)
        delete_stale_gauges(folder)
    log_file = open_log(Path(config.run_dir) / "logs" / f"{process_name(role, **context)}.log", config.log_level)
    watch_exceptions(log_file, role, folder, SystemClock())


def set_up_role(config: ClusterConfig, role: str, node_id: str, **context: object) -> RoleSetup:
    """Set up this process's log file and metrics, and return the dependencies that a role needs. An actor or Ray task
    calls it before its other work. Raises InvalidError if the run directory belongs to another user.

    ``context``, such as a leader's id, is added to the log file's name and to every log line.
    """
    from prometheus_client import CollectorRegistry

    from raylog.model.limits import Limits

    _require_own(Path(config.run_dir))
    open_outputs(config, role, **context)
    return RoleSetup(
        config=config,
        node_id=node_id,
        clock=SystemClock(),
        rng=system_random(),
        limits=Limits.from_mapping(config.limits),
        registry=CollectorRegistry(),
        log=role_logger(role, node=node_id, **context),
    )


def other_nodes(security: "ListenerSecurity", host: str, secret: "ClusterSecret | None") -> "OtherNodes | None":
    """Return the settings of the listener on which a gateway or leader accepts connections from other nodes. Returns
    None if ``secret`` is None, which means that the cluster has only one node."""
    from raylog.gateway.authentication.tls import Tls
    from raylog.protocol.transport.node_listener import OtherNodes

    if secret is None:
        return None
    # Roles authenticate with the secret, so they present no client certificate.
    tls = Tls(replace(security, client_ca="")).context if security.certificate else None
    return OtherNodes(host=host, secret=secret, tls=tls)


def make_private(folder: Path) -> None:
    """Create a directory that only this user can access. Raises InvalidError if another user owns it or its parent."""
    folder.mkdir(mode=_PRIVATE, parents=True, exist_ok=True)
    _require_own(folder.parent)  # the parent's owner could replace the directory
    _require_own(folder)
    if stat.S_IMODE(folder.stat().st_mode) != _PRIVATE:  # a read-only file system rejects even an idle change
        folder.chmod(_PRIVATE)


def _require_own(path: Path) -> None:
    user = os.geteuid()
    with suppress(FileNotFoundError):
        if user != _ROOT and path.stat().st_uid not in (user, _ROOT):
            raise InvalidError(f"{path} belongs to another user: set 'run_dir' to another folder, or remove this one.")


def delete_stale_gauges(folder: Path) -> None:
    """Delete the gauge files of exited processes, because gauges describe current state. Their counters are kept."""
    # prometheus-client's ``mark_process_dead`` fails if two processes clean up after the same dead one concurrently.
    for path in folder.iterdir():
        found = _LIVE_GAUGE.fullmatch(path.name)
        if found is not None and not psutil.pid_exists(int(found["pid"])):
            path.unlink(missing_ok=True)


def allow_open_files(connections_max: int, log: RoleLogger) -> int:
    """Raise the soft limit on open files as far as possible and return it, warning if it is too low for
    ``connections_max``.

    Each connection needs up to three file descriptors, so the usual soft limit of 1,024 is far too low.
    """
    limit = system.raise_open_files_limit()
    needed = _FILES_PER_CONNECTION * connections_max + _OTHER_FILES
    if limit != resource.RLIM_INFINITY and limit < needed:
        log.warning(
            "the hard limit on open files is too low for gateway.connections_max: raise the limit (LimitNOFILE) or "
            "lower the setting",
            extra=fields(open_files_max=limit, needed=needed, connections_max=connections_max),
        )
    return limit
