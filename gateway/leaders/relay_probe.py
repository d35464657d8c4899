"""Examines this node's relay folder for ``raylog doctor``, without ever waiting long for the file server.

A probe's file is named like a ring, so it is removed as an abandoned one if the doctor cannot remove it.
"""

import asyncio
import errno
import hashlib
import re
from collections.abc import Callable
from typing import Any, Final

from raylog.model.errors import InvalidError
from raylog.model.relay_reports import PROBE_BYTES, RelayProblem
from raylog.model.runtime.tasks import discard_result
from raylog.protocol.relay.files import RING_SUFFIX
from raylog.protocol.relay.relay import TOUCH_S, Relay

_STEP: Final = re.compile(r"(write|read|remove):([0-9a-f]{32})")
_SILENT_S: Final = 5.0
_SAMPLES_MAX: Final = 20
_SAMPLING_S_MAX: Final = 1.0


class RelayProbe:
    def __init__(self, relay: Relay) -> None:
        self._relay = relay
        self._clock = relay.clock
        self._latest: asyncio.Future[Any] | None = None

    def status(self) -> dict[str, object]:
        """Return the outcome of the relay's own periodic access to its folder."""
        if self._clock.monotonic() - self._relay.checked_s > TOUCH_S + _SILENT_S:
            return _outcome(TimeoutError())
        return _outcome(self._relay.folder_error)

    async def run(self, step: str) -> dict[str, object]:
        """Run a step, and return its outcome with the duration of each operation. Raises InvalidError."""
        if (found := _STEP.fullmatch(step)) is None:
            raise InvalidError("A relay probe is named write:ID, read:ID or remove:ID, with 32 hexadecimal digits.")
        try:
            async with asyncio.timeout(_SILENT_S):
                return _outcome(None) | {"seconds": await self._measure(found[1], f"probe-{found[2]}{RING_SUFFIX}")}
        except OSError as error:
            return _outcome(error)

    async def _measure(self, verb: str, name: str) -> list[float]:
        files, content = self._relay.files, hashlib.shake_128(name.encode()).digest(PROBE_BYTES)
        if verb == "remove":
            await self._call(files.remove, name)
            return []
        if verb == "write":
            await self._call(files.create, name, PROBE_BYTES)
        seconds: list[float] = []
        while len(seconds) < _SAMPLES_MAX and sum(seconds) < _SAMPLING_S_MAX:
            started_s = self._clock.monotonic()
            if verb == "write":
                await self._call(files.write, name, 0, content)
            elif await self._call(files.read, name, 0, PROBE_BYTES) != content:
                raise FileNotFoundError(errno.ENOENT, "The file has other content")
            seconds.append(self._clock.monotonic() - started_s)
        return seconds

    async def _call[T](self, operation: Callable[..., asyncio.Future[T]], *arguments: object) -> T:
        """Run one operation at a time, so that repeated probes of a silent server occupy only one thread."""
        while self._latest is not None and not self._latest.done():
            await asyncio.wait([self._latest])
        call = self._latest = operation(*arguments)
        call.add_done_callback(discard_result)
        await asyncio.wait([call])  # a timeout leaves the call pending
        return call.result()


def _outcome(error: OSError | None) -> dict[str, object]:
    if error is None:
        return {"problem": "", "error": ""}
    if isinstance(error, TimeoutError):
        return {"problem": RelayProblem.SILENT, "error": f"No response within {_SILENT_S:g} s"}
    is_missing = isinstance(error, FileNotFoundError | NotADirectoryError)
    return {"problem": RelayProblem.MISSING if is_missing else RelayProblem.FAILED, "error": str(error)}
