"""Runs a node's Ray for its supervisor (ray_supervisor.py), and exits when the node has failed or was removed.

This is ``ray start --block``, which by itself ignores a raylet that exits with 0, as it does when one of its agents has
died. It also restarts the autoscaler, without disturbing the rest of the head, and runs the guard of the head's Global
Control Service (GCS).

The arguments are a file descriptor to write to once the node has started, the id of a supervisor whose exit ends the
node (or 0), and the arguments of ``ray``.
"""

import logging
import os
import sys
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final

from raylog.actors import ray_internals
from raylog.actors.ray_internals import BlockedNode
from raylog.actors.startup.cluster_token import use_cluster_token
from raylog.actors.startup.node_access import secure_node
from raylog.actors.startup.ray_down import has_cluster_file
from raylog.actors.startup.ray_start import NEEDED, run_ray_here
from raylog.actors.startup.ray_supervisor import REMOVED, TIMING, log_to_stderr
from raylog.model.errors import InvalidError
from raylog.model.runtime.clock import Clock, SystemClock

_AUTOSCALER: Final = "monitor"
_GCS_TIMEOUT_S: Final = 5.0
_DEATH_POLL_S: Final = 30.0
"""How often to ask whether Ray has declared the node dead. A raylet that hangs does not notice that."""

_log = logging.getLogger(__name__)


def is_removal(reason: str, message: str) -> bool:
    """Return whether the GCS's record of a node's death shows a drain or a scale-down.

    The autoscaler's shutdown request has the same reason as any SIGTERM to the raylet, so only its message tells.
    """
    return reason.startswith("AUTOSCALER_") or (reason == "EXPECTED_TERMINATION" and "autoscaler" in message.lower())


class NodeWatch:
    def __init__(self, clock: Clock, *, has_autoscaler: bool) -> None:
        self._clock, self._has_autoscaler = clock, has_autoscaler
        self._asked_at_s = self._autoscaler_started_s = clock.monotonic()
        self._autoscaler_pause_s = 0.0
        self._autoscaler_due_s: float | None = None

    def poll(self, node: BlockedNode) -> int | None:
        """Return this process's exit code if the node has ended. Otherwise, restart its autoscaler if that is due."""
        exited = node.exit_codes()
        lost = [
            f"Ray's {title} has exited with code {exited[kind]}" for kind, title in NEEDED.items() if kind in exited
        ]
        if "gcs_server" not in exited and (lost or self._clock.monotonic() >= self._asked_at_s + _DEATH_POLL_S):
            death, self._asked_at_s = node.death(_GCS_TIMEOUT_S), self._clock.monotonic()
            if death:
                _log.warning("Ray reports this node as dead: %s (%s)", *death)
                return REMOVED if is_removal(*death) else 1
        if lost:
            _log.warning("%s", lost[0])
            return 1
        if self._has_autoscaler and _AUTOSCALER in exited:
            self._restart_autoscaler(node, exited[_AUTOSCALER])
        return None

    def _restart_autoscaler(self, node: BlockedNode, code: int) -> None:
        now_s = self._clock.monotonic()
        if self._autoscaler_due_s is None:
            self._autoscaler_pause_s = TIMING.backoff_s(self._autoscaler_pause_s, now_s - self._autoscaler_started_s)
            self._autoscaler_due_s = now_s + self._autoscaler_pause_s
            _log.warning(
                "Ray's autoscaler has exited with code %d, and restarts in %.0f s", code, self._autoscaler_pause_s
            )
        elif now_s >= self._autoscaler_due_s:
            self._autoscaler_due_s, self._autoscaler_started_s = None, now_s
            try:
                node.restart_autoscaler()
            except OSError as error:
                _log.error("cannot start Ray's autoscaler: %s", error)


def _poller(started: int, supervisor: int, *, has_autoscaler: bool) -> Callable[[BlockedNode], Collection[str]]:
    watch, unannounced = NodeWatch(SystemClock(), has_autoscaler=has_autoscaler), [started]

    def poll(node: BlockedNode) -> Collection[str]:
        code = 1 if supervisor and os.getppid() != supervisor else watch.poll(node)
        if code is not None:
            node.kill()
            os._exit(code)
        if unannounced:
            if gcs_address := node.own_gcs_address:
                from raylog.actors.startup.ray_guard import start_guard  # only a head needs its imports

                start_guard(gcs_address)
            with suppress(BrokenPipeError):
                os.write(unannounced.pop(), b"1")
        # In the background, the crash of a process that Raylog does not need, such as the dashboard, ends nothing.
        others = node.exit_codes().keys() - NEEDED.keys() - ({_AUTOSCALER} if has_autoscaler else set())
        return others if supervisor else ()

    return poll


if __name__ == "__main__":
    log_to_stderr()
    _started, _supervisor, *_arguments = sys.argv[1:]
    use_cluster_token(_arguments, os.environ)  # an upload may have happened since the first start
    try:
        _arguments = secure_node(_arguments, os.environ)  # at each start, because addresses may have changed
    except InvalidError as _error:
        sys.exit(f"raylog: {_error}")
    _poll = _poller(int(_started), int(_supervisor), has_autoscaler=has_cluster_file(_arguments))
    run_ray_here([*_arguments, "--block"], lambda: ray_internals.watch_blocked_node(_poll))
