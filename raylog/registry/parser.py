"""Runs ``raylog.registry.formats`` in child processes.

A schema is user input. In a separate process, one that takes too long or crashes the Protobuf compiler fails only its
own request, and lookups continue meanwhile.
"""

import asyncio
import atexit
import hashlib
import pickle
import select
import subprocess
import sys
import threading
from collections import OrderedDict
from contextlib import suppress
from functools import partial
from typing import Any, Final
from weakref import WeakValueDictionary

from raylog.model.errors import RetryError
from raylog.model.runtime.tasks import discard_result
from raylog.registry.errors import Code, RegistryError
from raylog.registry.schema import Resolved

_START_S_MAX: Final = 60.0
_CACHE_BYTES_MAX: Final = 32 << 20
_ENTRY_BYTES: Final = 200
_PROCESSES_MAX: Final = 4
_BUSY_S: Final = 0.25
"""How long a call waits for a busy process before the pool starts another."""


class ParseTimeoutError(RetryError):
    """A call exceeded its time limit. That may be due to the machine's load, so it is no verdict on the schema."""


class ParserProcess:
    """Parses and compares schemas in a child process, with a time limit for each call.

    The child starts on first use, is restarted after a failure, and exits with this process. Calls block, and are
    thread-safe.
    """

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._lock = threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None
        self._is_ready = False

    def call(self, function: str, *arguments: object) -> Any:
        """Call a function of ``formats.worker``.

        Raises RegistryError for an invalid schema, and RetryError if the process fails or exceeds the time limit.
        """
        with self._lock:
            if self._process is None or self._process.poll() is not None:
                self.start()
            if not self._is_ready:
                self._wait_until_ready()
            try:
                result, complaint = self._exchange((function, arguments), self._timeout_s)
            except TimeoutError:
                self.start()
                raise ParseTimeoutError(
                    f"Checking the schema did not finish within {self._timeout_s:g} s: try again, or simplify it."
                ) from None
        if complaint:
            raise RegistryError(Code.INVALID_SCHEMA, f"Invalid schema: {complaint.rstrip('.')}.")
        return result

    def close(self) -> None:
        process, self._process = self._process, None
        if process is not None:
            with suppress(OSError), process:
                process.kill()

    def start(self) -> None:
        """Start the parser process, without waiting until it is ready. A process that is already running is stopped
        first."""
        self.close()
        self._is_ready = False
        command = (sys.executable, "-P", "-m", "raylog.registry.formats.worker")
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)

    def _wait_until_ready(self) -> None:
        try:
            self._exchange(("ready", ()), _START_S_MAX)
        except TimeoutError:
            raise RetryError("The schema parser did not start: try again.") from None
        self._is_ready = True

    def _exchange(self, request: object, timeout_s: float) -> Any:
        process = self._process
        assert process and process.stdin and process.stdout
        try:
            pickle.dump(request, process.stdin)
            process.stdin.flush()
            poll = select.poll()
            poll.register(process.stdout, select.POLLIN)
            if poll.poll(timeout_s * 1000):
                return pickle.load(process.stdout)
        except (OSError, EOFError, ValueError, pickle.UnpicklingError) as error:
            self.close()
            raise RetryError("The schema parser exited: try again.") from error
        self.close()
        raise TimeoutError


SHARED_PARSER: Final = ParserProcess(60.0)
"""The parser for programs that decode records."""
atexit.register(SHARED_PARSER.close)


class ParserPool:
    """The registry server's parser processes, with a cache of their results.

    A subject uses one process at a time, so its slow schemas leave the others free for other subjects. Only the first
    process starts in advance. Errors are not cached.
    """

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._processes = [ParserProcess(timeout_s)]
        self._idle: asyncio.LifoQueue[ParserProcess] = asyncio.LifoQueue()
        self._idle.put_nowait(self._processes[0])
        self._subject_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._calls: dict[tuple[str, bytes], asyncio.Task[Any]] = {}
        self._results: OrderedDict[bytes, tuple[Any, int]] = OrderedDict()
        """Each result with its size, the least recently used first."""
        self._size_bytes = 0

    def start(self) -> None:
        self._processes[0].start()

    def close(self) -> None:
        for call in self._calls.values():
            call.cancel()
        for process in self._processes:
            process.close()

    async def call(self, subject: str, function: str, *arguments: object) -> Any:
        """Call a function of ``formats.worker`` for a subject. Its identical concurrent calls share one outcome."""
        key = hashlib.sha256(repr((function, arguments)).encode()).digest()
        if key in self._results:
            self._results.move_to_end(key)
            return self._results[key][0]
        if (call := self._calls.get((subject, key))) is None:
            call = self._calls[subject, key] = asyncio.create_task(self._run(subject, key, function, arguments))
            call.add_done_callback(discard_result)
        # A process stays busy after its caller is cancelled, so the call keeps it, and still caches the result.
        await asyncio.wait([call])
        return call.result()

    async def _run(self, subject: str, key: bytes, function: str, arguments: tuple[object, ...]) -> Any:
        try:
            async with self._subject_locks.setdefault(subject, asyncio.Lock()):
                process = await self._take_process()
                try:
                    result = await asyncio.to_thread(process.call, function, *arguments)
                finally:
                    self._idle.put_nowait(process)
        finally:
            del self._calls[subject, key]
        self._remember(key, result)
        return result

    async def _take_process(self) -> ParserProcess:
        with suppress(TimeoutError):
            async with asyncio.timeout(_BUSY_S if len(self._processes) < _PROCESSES_MAX else None):
                return await self._idle.get()
        if not self._idle.empty() or len(self._processes) == _PROCESSES_MAX:
            return await self._idle.get()
        self._processes.append(ParserProcess(self._timeout_s))
        return self._processes[-1]

    def _remember(self, key: bytes, result: object) -> None:
        if key not in self._results:
            size_bytes = len(str(result)) + _ENTRY_BYTES
            self._results[key] = result, size_bytes
            self._size_bytes += size_bytes
        while self._size_bytes > _CACHE_BYTES_MAX:
            _, (_, size_bytes) = self._results.popitem(last=False)
            self._size_bytes -= size_bytes


class CachingParser:
    """Parses and compares the schemas of one subject in the server's pool.

    Its methods raise RegistryError for an invalid schema, and RetryError if a process fails or exceeds the time limit.
    """

    def __init__(self, pool: ParserPool, subject: str) -> None:
        self._call = partial(pool.call, subject)

    async def canonical(self, schema: Resolved, *, normalize: bool, inline: bool = False) -> str:
        """Validate a schema and return its text as it is stored. ``inline`` includes an Avro schema's references."""
        return str(await self._call("canonical", schema, normalize, inline))

    async def check_new(self, schema: Resolved) -> None:
        """Raise RegistryError if a new schema has mistakes that parsing tolerates, such as a mistyped Avro default.

        Schemas that are imported or already registered are not checked in this way.
        """
        await self._call("check_new", schema)

    async def serialized(self, schema: Resolved) -> str:
        """Return a Protobuf schema as a base64 ``FileDescriptorProto``."""
        return str(await self._call("serialized", schema))

    async def incompatibilities(self, reader: Resolved, writer: Resolved, *, is_lenient: bool) -> list[str]:
        """Return the reasons why ``reader`` cannot read the data of ``writer``."""
        return list(await self._call("incompatibilities", reader, writer, is_lenient))
