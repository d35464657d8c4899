"""Starts, finds and stops Raylog on the current Ray cluster. See docs/guides/own-ray-cluster.md for usage.

Each function uses this process's connection to Ray, in any namespace. Without one, it connects for the duration of the
call, to ``RAY_ADDRESS`` or else to the cluster that this machine belongs to. It never starts Ray.

The functions block, and also work while an event loop is running, as in a notebook. They report progress and warnings
to the logger ``raylog.cluster``.
"""

import logging
import os
from pathlib import Path

from raylog.actors.startup.configuration import build_config, with_admin
from raylog.actors.startup.joined_cluster import apply_settings, current_cluster
from raylog.model.config import change
from raylog.model.errors import InvalidError, RaylogError, RetryError, UnflushedError

__all__ = ["InvalidError", "RaylogError", "RetryError", "UnflushedError", "find", "start", "stop"]

_LOG = logging.getLogger(__name__)


def start(
    store: str | os.PathLike[str] | None = None, *, config: str | os.PathLike[str] | None = None, **settings: object
) -> str:
    """Start Raylog on every node, wait until it serves clients, and return the value for their ``bootstrap.servers``.

    - ``store``: the bucket, such as ``s3://bucket/prefix``, or a folder that all nodes share.
    - ``config``: a configuration file, as for ``raylog start --config``.
    - ``settings``: any keys of that file, which they override, such as ``listen="0.0.0.0:9092"`` or
      ``broker={"num.partitions": 6}``.

    Raylog outlives this process, and runs until ``stop``. If it is already running, the call applies any changed
    settings, and omitted ones keep their values.

    Raises InvalidError if Ray is unreachable, another release is deployed, a setting is invalid, or a changed setting
    needs a restart. Raises RetryError if Raylog is not ready within two minutes.
    """
    given = {
        name: os.fspath(value) if isinstance(value, os.PathLike) else value
        for name, value in {"store": store, **settings}.items()
        if value is not None
    }
    file = None if config is None else Path(config)
    with current_cluster() as cluster:
        is_running = cluster.is_deployed
        running = cluster.settings_when_started() if is_running else None
        built = build_config(file, given, "raylog.cluster.start", _LOG.warning, joins=True, running=running)
        wanted, users = with_admin(built, dict(os.environ))
        if is_running:
            apply_settings(cluster, change(running or wanted, wanted), _LOG.info, all_or_none=True)
            if users:
                cluster.store_users(users)
            cluster.wait_until_serving(wanted)
        else:
            cluster.start(wanted, users, _LOG.info, check=lambda: None, warn=_LOG.warning)
        return cluster.bootstrap_servers()


def find() -> str | None:
    """Return the value for clients' ``bootstrap.servers``, or None if Raylog is not running on this Ray cluster.

    Waits while Raylog's controller is starting. Raises InvalidError if Ray is unreachable or another release is
    deployed, and RetryError if the controller does not respond within five minutes.
    """
    with current_cluster() as cluster:
        return cluster.bootstrap_servers() if cluster.is_deployed else None


def stop() -> None:
    """Stop Raylog on every node, as ``raylog stop`` does, or do nothing if it is not running. Ray keeps running, and
    the bucket keeps its records.

    Raises InvalidError if Ray is unreachable. Raises UnflushedError, once Raylog has stopped, if acknowledged records
    may be only in a WAL.
    """
    with current_cluster() as cluster:
        cluster.stop(_LOG.info)
