"""Starts the host process (``raylog.testing._host``), and sends it requests.

This module runs among a test suite's patches, so it uses no clock, thread, socket or event loop.
"""

import atexit
import json
import os
import subprocess
import sys
import threading
from contextlib import suppress
from typing import Any, Final

_PROGRAM: Final = """
import gc, sys
sys.path += sys.argv[3:]  # the test process may have found Raylog through a modified path
sys.modules["hypothesis"] = None  # kio would spend a third of a second on registering strategies with it
gc.disable()  # imports leave little garbage
from raylog.testing._host import serve
gc.freeze()
gc.enable()
serve(int(sys.argv[1]), int(sys.argv[2]))
"""


class HostClient:
    """A host process, which lives until this process exits. Thread-safe."""

    def __init__(self) -> None:
        host_requests, self._requests = os.pipe()
        responses, host_responses = os.pipe()
        self._responses = open(responses, "rb")  # noqa: SIM115  (closed at exit)
        self._owner_pid = os.getpid()
        self._lock = threading.Lock()
        self._request_id = 0
        fds = host_requests, host_responses
        command = sys.executable, "-P", "-c", _PROGRAM, *map(str, fds), *map(os.path.abspath, sys.path)
        try:
            # In its own session, the host survives Ctrl-C, and so still serves the fixtures' teardown.
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=fds, start_new_session=True)
        finally:
            for fd in fds:
                os.close(fd)
        atexit.register(self._close)

    @property
    def is_usable(self) -> bool:
        """Whether the host is running, and belongs to this process rather than to the one that forked it."""
        return self._owner_pid == os.getpid() and self._process.poll() is None

    def call(self, method: str, arguments: dict[str, object]) -> Any:
        """Call a method of ``_host._Host``. Raises ValueError for invalid arguments, and RuntimeError for a failure."""
        with self._lock:
            self._request_id += 1
            request = json.dumps({"id": self._request_id, "method": method, "arguments": arguments}).encode() + b"\n"
            with suppress(BrokenPipeError):
                while request:
                    request = request[os.write(self._requests, request) :]
            # A call that was interrupted, as by a test's timeout, has left its response in the pipe.
            response = next((one for one in map(json.loads, self._responses) if one["id"] == self._request_id), None)
        if response is None:
            raise RuntimeError(
                f"The process that runs Raylog's test clusters exited with status {self._process.wait()}: see its "
                "messages on standard error."
            )
        if "invalid" in response:
            raise ValueError(response["invalid"])
        if "failure" in response:
            raise RuntimeError(f"Raylog's test cluster failed:\n{response['failure']}")
        return response["result"]

    def _close(self) -> None:
        if self.is_usable:
            self._process.terminate()  # forked processes may keep the request pipe open
            self._process.wait()
        os.close(self._requests)
        self._responses.close()


_current: HostClient | None = None


def shared_host() -> HostClient:
    """Return this process's host, and start it if necessary. Sharing it saves each cluster the time for the imports."""
    global _current  # noqa: PLW0603
    if _current is None or not _current.is_usable:
        _current = HostClient()
    return _current
