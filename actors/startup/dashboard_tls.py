"""Serves Ray's job API over TLS on a Kubernetes head, because Ray offers only HTTP, whose requests carry the token.

    python -m raylog.actors.startup.dashboard_tls serve PORT DASHBOARD_PORT
    python -m raylog.actors.startup.dashboard_tls authority

The second command prints the file for ``ray job submit --verify``. Both need Ray's token (ray_tls.py).
"""

import asyncio
import os
import ssl
import sys
from contextlib import closing, suppress
from typing import Final

from raylog.actors.startup.ray_tls import Certificate, issue_certificate
from raylog.model.runtime.tasks import gather

_CHUNK_BYTES: Final = 1 << 16


async def serve(certificate: Certificate, port: int, dashboard_port: int) -> None:
    """Forward connections to the dashboard on this machine, which checks their token."""

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            dashboard_reader, dashboard_writer = await asyncio.open_connection("127.0.0.1", dashboard_port)
            await gather(_copy(reader, dashboard_writer), _copy(dashboard_reader, writer))

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate.node_file)
    async with await asyncio.start_server(forward, port=port, ssl=context) as server:
        await server.serve_forever()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError):
        while chunk := await reader.read(_CHUNK_BYTES):
            writer.write(chunk)
            await writer.drain()


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["serve", _port, _dashboard_port]:
            asyncio.run(serve(issue_certificate(os.environ), int(_port), int(_dashboard_port)))
        case ["authority"]:
            sys.stdout.write(f"{issue_certificate(os.environ).authority_file}\n")
        case _:
            sys.exit(__doc__)
