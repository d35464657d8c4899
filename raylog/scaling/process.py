"""Runs a user's policy in a child process, so that its hangs and crashes cannot affect the controller.

This contains mistakes, and is no sandbox: the policy has the controller's privileges.
"""

import json
import os
import signal
import socket
import subprocess
import sys
from contextlib import closing, suppress
from dataclasses import dataclass, fields
from math import ceil
from typing import Final

from raylog.model.errors import InvalidError
from raylog.scaling.policy import Observation
from raylog.scaling.spec import PolicySpec, split_name

_FIELDS: Final = tuple(each.name for each in fields(Observation))
_RESPONSE_BYTES_MAX: Final = 1 << 16
_STANDARD_ERROR: Final = 2
_EXIT_S_MAX: Final = 1.0


class PolicyError(Exception):
    """The policy has failed, so the default policy must decide. The message continues "The policy …"."""


class PolicyTimeoutError(PolicyError):
    """The policy hung, and its process was killed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Timeouts:
    load_s: float = 30.0
    decide_s: float = 5.0


TIMEOUTS: Final = Timeouts()


class PolicyProcess:
    """One instance of a policy. Calls block, and raise PolicyError. The instance survives an exception or an invalid
    result of ``decide``, and is closed after any other failure."""

    def __init__(self, spec: PolicySpec, timeouts: Timeouts = TIMEOUTS, *, is_quiet: bool = False) -> None:
        """Start the process. What the policy prints goes to standard error, unless ``is_quiet``."""
        self._spec = spec
        self._timeouts = timeouts
        self.is_closed = False
        output = subprocess.DEVNULL if is_quiet else _STANDARD_ERROR
        try:
            self._socket, theirs = socket.socketpair()
            with theirs:
                theirs.setblocking(True)  # whatever the default timeout of this process is
                self._process = subprocess.Popen(
                    [sys.executable, "-P", "-u", "-m", "raylog.scaling.child", str(theirs.fileno())],
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    pass_fds=[theirs.fileno()],
                    env=_environment(),
                    start_new_session=True,
                )
        except OSError as error:
            raise PolicyError(f"could not be started ({error.strerror})") from error

    def load(self, seed: int | None = None) -> None:
        """Import and construct the policy. ``seed`` is for the global generators of ``random`` and NumPy."""
        spec = self._spec
        place, name = split_name(spec.name)
        load = {"place": place, "class_name": name, "source": spec.source, "options": dict(spec.options), "seed": seed}
        try:
            self._call("load", load, self._timeouts.load_s)
        except PolicyError:
            self.close()
            raise

    def decide(self, cluster: Observation) -> int:
        return self._call("decide", {name: getattr(cluster, name) for name in _FIELDS}, self._timeouts.decide_s)

    def close(self) -> None:
        """Kill the process and any that it has started. This also ends a call that another thread waits for."""
        if self.is_closed:
            return
        self.is_closed = True
        with suppress(OSError):
            os.killpg(self._process.pid, signal.SIGKILL)
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(_EXIT_S_MAX)
        self._socket.close()

    def _call(self, verb: str, arguments: object, timeout_s: float) -> int:
        try:
            self._socket.settimeout(timeout_s)
            self._socket.sendall(json.dumps({verb: arguments, "alarm_s": ceil(timeout_s) + 2}).encode() + b"\n")
            with self._socket.makefile("rb") as responses:
                response = json.loads(responses.readline(_RESPONSE_BYTES_MAX))
        except TimeoutError:
            self.close()
            raise PolicyTimeoutError(f"did not {verb} within {timeout_s:g} s") from None
        except OSError, ValueError:
            response = None
        match response:
            case {"nodes": int(nodes)}:
                return nodes
            case {"error": str(message)}:
                raise PolicyError(message)
        self.close()
        code = self._process.returncode or 0
        raise PolicyError(f"crashed ({signal.strsignal(-code) if code < 0 else f'exit code {code}'})")


def _environment() -> dict[str, str]:
    """Give the child this process's modules and a repeatable order of sets, but not the administrator's password."""
    inherited = {name: value for name, value in os.environ.items() if name != "RAYLOG_ADMIN"}
    return inherited | {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)), "PYTHONHASHSEED": "0"}


def check_policy(spec: PolicySpec, timeouts: Timeouts = TIMEOUTS) -> None:
    """Raise InvalidError unless the policy can be imported, and constructed with its options."""
    try:
        with closing(PolicyProcess(spec, timeouts, is_quiet=True)) as process:
            process.load()
    except PolicyError as error:
        raise InvalidError(f"The scaling policy {spec.name} {error}: correct its code, name or options.") from None
