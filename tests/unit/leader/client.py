"""A gateway's connection to a leader, with frames that kio encodes."""

import asyncio
import struct
from typing import Any

from raylog.model.routing import LeaderEndpoint
from raylog.protocol.handshake import ClusterSecret
from raylog.protocol.internal.connection import CORRELATION_ID_MASK, FAILURE_FRAME_BYTES, decode_failure
from raylog.protocol.wire import decode_response, encode_request, response_correlation_id
from raylog.storage.reads.read_plan import is_read_plan
from tests.unit.leader.kit import NO_WAIT_S

SECRET = ClusterSecret.new()


class Client:
    """An internal connection: answers by correlation id, in whatever order they come."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._next_id = 1
        self.client_id = "test"
        self._asked: dict[int, tuple[int, int, asyncio.Future[Any]]] = {}
        self._task = asyncio.create_task(self._read())

    @classmethod
    async def connect(cls, endpoint: LeaderEndpoint, *, tcp: bool = False) -> Client:
        if tcp:
            reader, writer = await asyncio.open_connection(endpoint.host, endpoint.port)
            await prove(reader, writer, SECRET)
            return cls(reader, writer)
        return cls(*await asyncio.open_unix_connection(endpoint.unix_path))

    def send(self, request: Any) -> asyncio.Future[Any]:
        """The answer of a request that is on its way."""
        schema = type(request)
        correlation_id, self._next_id = self._next_id, self._next_id + 1
        answer: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self._asked[correlation_id] = (schema.__api_key__, schema.__version__, answer)
        self._writer.writelines(encode_request(request, correlation_id=correlation_id, client_id=self.client_id))
        return answer

    def send_raw(self, data: bytes) -> None:
        self._writer.write(data)

    async def ask(self, request: Any) -> Any:
        async with asyncio.timeout(NO_WAIT_S):
            return await self.send(request)

    def has_plan(self, response: Any) -> bool:
        return any(is_read_plan(part.records or b"") for topic in response.responses for part in topic.partitions)

    async def gone(self) -> None:
        """Wait until the other side has closed the connection."""
        async with asyncio.timeout(NO_WAIT_S):
            await asyncio.wait((self._task,))

    @property
    def is_gone(self) -> bool:
        return self._task.done()

    async def close(self) -> None:
        self._writer.close()
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _read(self) -> None:
        try:
            while True:
                size = int.from_bytes(await self._reader.readexactly(4), "big")
                frame = await self._reader.readexactly(size)
                correlation_id = response_correlation_id(frame)
                api_key, version, answer = self._asked.pop(correlation_id & CORRELATION_ID_MASK)
                if len(frame) == FAILURE_FRAME_BYTES and (failure := decode_failure(frame)) is not None:
                    answer.set_exception(failure)
                else:
                    answer.set_result(decode_response(api_key, version, frame)[1])
        except asyncio.IncompleteReadError, ConnectionError:
            for _, _, answer in self._asked.values():
                answer.cancel()


async def prove(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, secret: ClusterSecret) -> None:
    """What a role of another node does first. Raises IncompleteReadError where the secret is another one."""
    nonces = (await reader.readexactly(4 + 32))[4:], bytes(32)
    writer.write(struct.pack(">i", 64) + nonces[1] + secret.proof(b"caller", *nonces, b""))
    assert (await reader.readexactly(4 + 32))[4:] == secret.proof(b"leader", *nonces, b"")
