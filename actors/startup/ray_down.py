"""Stops the worker nodes after ``ray down`` in a cluster of existing machines (the ``local`` provider of ``ray up``).

With that provider, ``ray down`` stops Ray only on the head, and the workers keep serving while they wait for it to
return. The head's supervisor therefore lingers after ``ray stop``. Unless a new head starts on the machine within a
minute, as it does during ``ray up``, it stops Ray on the workers over SSH. If the head is killed, shuts down or loses
power, the workers keep running.

Run as a module with a cluster file, this stops Ray on the workers of any provider, as deploy/setup_node.sh does before
the head starts with another release.
"""

import logging
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence, Set
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import psutil
import yaml

from raylog.actors import ray_internals
from raylog.model.runtime import system
from raylog.model.runtime.clock import SystemClock, block

_HEAD: Final = "--head"
_OPTION: Final = "--autoscaling-config"
_HEAD_RESTART_S_MAX: Final = 60.0
_POLL_INTERVAL_S: Final = 1.0
_STOP_S_MAX: Final = 60
_PROCESS_NAME: Final = b"raylog-ray-down"


def end_workers(arguments: Sequence[str], former_heads: Set[psutil.Process], is_cancelled: Callable[[], bool]) -> None:
    """Stop Ray on the worker nodes, unless a head other than ``former_heads`` starts on this machine within a minute.

    Do nothing unless the stopped head's ``ray start`` arguments describe a fixed list of machines.
    """
    if not (workers := workers_of(arguments)):
        return
    system.set_process_name(_PROCESS_NAME)
    config, clock = _config(arguments), SystemClock()
    until_s = clock.monotonic() + _HEAD_RESTART_S_MAX
    while clock.monotonic() < until_s:
        if is_cancelled() or heads() - former_heads:
            return
        block(_POLL_INTERVAL_S)
    _stop_ray_on(workers, config)


def has_cluster_file(arguments: Sequence[str]) -> bool:
    """Return whether these ``ray start`` arguments are those of a head that ``ray up`` starts."""
    return any(word.partition("=")[0] == _OPTION for word in arguments)


def workers_of(arguments: Sequence[str]) -> list[str]:
    """Return the worker nodes' addresses from the cluster file named in these ``ray start`` arguments. The list is
    empty unless the cluster is a fixed list of machines (the ``local`` provider of ``ray up``)."""
    provider = _config(arguments).get("provider") or {}
    return list(provider.get("worker_ips", ())) if provider.get("type") == "local" else []


def _config(arguments: Sequence[str]) -> Mapping[str, Any]:
    """Return the cluster configuration given to ``ray up``, or an empty mapping if the head was started manually."""
    words = iter(arguments)
    for word in words:
        name, _, value = word.partition("=")
        if name == _OPTION:
            with suppress(OSError, ValueError, TypeError, yaml.YAMLError):  # Ray reports an invalid file
                return dict(yaml.safe_load(Path(value or next(words, "")).expanduser().read_text(encoding="utf-8")))
    return {}


def heads() -> set[psutil.Process]:
    """Return the processes on this machine that run or are starting a Ray head."""
    found = set()
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            if process.name() == "gcs_server" or _HEAD in process.cmdline():
                found.add(process)
    return found


def stop_all_workers(cluster_file: str) -> None:
    """Stop Ray on the workers, whose machines keep running. A worker that cannot be reached is logged and skipped."""
    from ray.autoscaler.tags import NODE_KIND_WORKER, TAG_RAY_NODE_KIND

    arguments, tags = [_OPTION, cluster_file], {TAG_RAY_NODE_KIND: NODE_KIND_WORKER}
    config = _config(arguments)
    _stop_ray_on(workers_of(arguments) or ray_internals.node_provider(config).non_terminated_nodes(tags), config)


def _stop_ray_on(workers: Sequence[str], config: Mapping[str, Any]) -> None:
    provider = ray_internals.node_provider(config)

    def stop(worker: str) -> None:
        shell = provider.get_command_runner(
            f"{worker}: ", worker, config["auth"], config["cluster_name"], subprocess, use_internal_ip=True
        )
        shell.run("ray stop", timeout=_STOP_S_MAX)

    with ThreadPoolExecutor() as pool:
        for outcome in [pool.submit(stop, worker) for worker in workers]:
            if error := outcome.exception():
                logging.getLogger(__name__).error("cannot stop Ray on a worker node: %s", error)


if __name__ == "__main__":
    stop_all_workers(sys.argv[1])
