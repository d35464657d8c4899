"""Inspects the Ray node on this machine, and supervises one that runs under ``ray start --block``."""

import subprocess
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from raylog.actors.ray_internals.names import private

STOPPED_ARGUMENT: Final = "ray_process_reaper.py"
"""``ray stop`` signals every process that has this argument, after the raylet and before the GCS. Unlike the names of
raylets and workers, it matches no pattern with which an operator would kill those."""


def local_head_address() -> str | None:
    """Return the GCS address of the Ray cluster that this machine belongs to, or None if Ray does not run here."""
    return private("ray._private.services:canonicalize_bootstrap_address")("auto") or None


def machine_address() -> str:
    """Return the IP address that Ray would choose for a node on this machine."""
    return str(private("ray._common.network_utils:node_ip_address_from_perspective")())


def logs_folder() -> Path:
    return Path(_this_node().get_logs_dir_path())


def embedded_processes(kind: str) -> list[subprocess.Popen[bytes]]:
    """Return Ray's processes of one kind, such as ``raylet``, that this process has started."""
    node = _this_node()
    return [] if node is None else [info.process for info in node.all_processes.get(kind, [])]


def kill_embedded_processes() -> None:
    if (node := _this_node()) is not None:
        node.kill_all_processes(check_alive=False, allow_graceful=False, wait=True)


def _this_node() -> Any:
    return private("ray._private.worker:_global_node")


class BlockedNode:
    """The node of a ``ray start --block`` in this process."""

    def __init__(self, node: Any) -> None:
        self._node = node

    @property
    def own_gcs_address(self) -> str | None:
        """The address of the GCS, if this node is the head."""
        return str(self._node.gcs_address) if self._node.head else None

    def exit_codes(self) -> dict[str, int]:
        """Return the exit code of each kind of process that has exited, such as ``raylet`` or ``monitor``."""
        codes = {kind: info.process.poll() for kind, infos in self._node.all_processes.items() for info in infos}
        return {kind: code for kind, code in codes.items() if code is not None}

    def restart_autoscaler(self) -> None:
        """Start the autoscaler again after its exit. Raises OSError if that fails."""
        from ray.exceptions import RayError

        exited = self._node.all_processes.pop("monitor")
        try:
            self._node.start_monitor()
        except RayError as error:  # the GCS does not respond
            raise OSError(str(error)) from error
        finally:
            self._node.all_processes.setdefault("monitor", exited)

    def death(self, timeout_s: float) -> tuple[str, str] | None:
        """Return the GCS's reason and message for this node's death, or None if it is alive or the GCS is silent."""
        from ray.exceptions import RayError

        selector = private("ray.core.generated.gcs_service_pb2:GetAllNodeInfoRequest").NodeSelector
        this_node = [selector(node_id=bytes.fromhex(self._node.node_id))]
        with suppress(RayError):
            rows = self._node.get_gcs_client().get_all_node_info(timeout=timeout_s, node_selectors=this_node)
            for row in rows.values():
                if row.state == row.DEAD:
                    return row.death_info.Reason.Name(row.death_info.reason), row.death_info.reason_message
        return None

    def kill(self) -> None:
        self._node.kill_all_processes(check_alive=False, allow_graceful=True)


def watch_blocked_node(poll: Callable[[BlockedNode], Collection[str]]) -> None:
    """Patch ``ray start --block`` so that it calls ``poll`` every second once the node has started. ``poll`` returns
    the kinds of process to which Ray's own rule applies: the node ends if one of them has crashed."""
    dead_processes = private("ray._private.node:Node.dead_processes")
    drain = private("ray._private.node:Node._drain_node_before_shutdown")

    def watched(self: Any) -> Any:
        kinds = poll(BlockedNode(self))
        return [(kind, process) for kind, process in dead_processes(self) if kind in kinds]

    def drain_unwatched(self: Any) -> None:  # after SIGTERM, which must not look like the node's removal
        type(self).dead_processes = dead_processes
        drain(self)

    private("ray._private.node:Node").dead_processes = watched
    private("ray._private.node:Node")._drain_node_before_shutdown = drain_unwatched
