"""The registry's Kafka connection to its node's gateway, over a Unix socket. Any gateway serves any partition."""

import asyncio
import json
from pathlib import Path
from typing import Any, Final

from kio.schema.errors import ErrorCode
from kio.static.protocol import Payload

from raylog.model.errors import RetryError
from raylog.model.schemas_topic import LINEAGE_RESOURCE
from raylog.protocol.client.handshake import Credentials, Handshake
from raylog.protocol.messages import request_of
from raylog.protocol.wire import decode_response, encode_request, read_response

_DESCRIBE_CONFIGS: Final = (32, 4)
_RESPONSE_S_MAX: Final = 15.0


class GatewayConnection:
    """Sends one request at a time, and reconnects as needed."""

    def __init__(self, path: Path, client_id: str = "raylog-schema-registry") -> None:
        self._path = path
        self._client_id = client_id
        self._turn = asyncio.Lock()
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def ask(self, api: tuple[int, int], **values: Any) -> Any:
        """Send a Kafka request and return its response. ``api`` is the API key and version, and ``values`` the fields.

        Raises RetryError if the connection fails or times out. The request may still have taken effect.
        """
        return decode_response(*api, await self._send(request_of(*api, **values), api[1]))[1]

    async def authenticate(self, credentials: Credentials) -> float:
        """Have the gateway verify credentials, and return the session's lifetime in seconds, which may be infinite.
        Raises InvalidError if it rejects them, or RetryError."""
        handshake = Handshake("the gateway")
        step = handshake.start(credentials)
        while step is not None:
            response = read_response(step.request.__api_key__, step.version, await self._send(*step))
            step = handshake.receive(response, asyncio.get_running_loop().time())
        return handshake.lifetime_s

    async def configs(self, kind: int, name: str, keys: tuple[str, ...]) -> dict[str, str] | None:
        """Return some settings of a topic or broker, or None if the topic does not exist. Raises RetryError."""
        resource = {"resource_type": kind, "resource_name": name, "configuration_keys": keys}
        (result,) = (await self.ask(_DESCRIBE_CONFIGS, resources=[resource])).results
        if result.error_code is ErrorCode.unknown_topic_or_partition:
            return None
        require_success(result, "read the cluster's settings")
        return {each.name: each.value for each in result.configs if each.value is not None}

    async def lineage_report(self, name: str = "") -> Any:
        """Return the gateway's report on the bucket, or on the topic ``name``. Raises RetryError."""
        (text,) = (await self.configs(LINEAGE_RESOURCE, name, ()) or {}).values()
        return json.loads(text)

    def close(self) -> None:
        if self._streams is not None:
            self._streams[1].close()
            self._streams = None

    async def _send(self, request: Payload, version: int) -> bytes:
        frame = b"".join(encode_request(request, correlation_id=1, client_id=self._client_id, version=version))
        async with self._turn:
            try:
                async with asyncio.timeout(_RESPONSE_S_MAX):
                    return await self._exchange(frame)
            except (OSError, EOFError) as error:
                self.close()
                raise RetryError(f"The node's gateway is unavailable ({type(error).__name__}).") from error
            except asyncio.CancelledError:
                self.close()  # the response would be taken for that of the next request
                raise

    async def _exchange(self, frame: bytes) -> bytes:
        if self._streams is None or self._streams[0].at_eof() or self._streams[1].is_closing():
            self.close()
            self._streams = await asyncio.open_unix_connection(str(self._path), limit=1 << 20)
        reader, writer = self._streams
        writer.write(frame)
        return await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big"))


def require_success(result: Any, action: str) -> None:
    if result.error_code:
        raise RetryError(f"Cannot {action}: the cluster responded with {result.error_code.name.upper()}.")
