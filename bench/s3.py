"""Measure the client's CPU time per request to an S3, Google or Azure bucket: ``python -m bench.s3``.

Raylog's stores (``s3_store.py`` and ``cloud_store.py`` in ``raylog/storage/stores``) put and get objects sequentially,
with the event loop and memory settings of a real server. A stub server on loopback accepts every PUT and returns zeros
for every GET. The stub runs in a separate process, and only the client's user and system time is counted.
"""

import asyncio
import multiprocessing
import os
import ssl
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from statistics import median
from typing import Annotated, Final

import trustme
import typer
import uvloop
from aiohttp import web

from bench.harness import frame
from bench.harness.report import number
from raylog.actors.settings import prepare_environment
from raylog.model.limits.storage import StoreLimits
from raylog.model.limits.units import MIB
from raylog.storage.stores.clouds.azure_account import AzureAccount
from raylog.storage.stores.clouds.azure_bucket import AzureBucket
from raylog.storage.stores.clouds.cloud_bucket import CloudBucket, StaticCredentials
from raylog.storage.stores.clouds.cloud_store import CloudStore
from raylog.storage.stores.clouds.google_bucket import GoogleBucket
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.stores.s3.s3_location import S3Location
from raylog.storage.stores.s3.s3_store import S3Store

_SIZES: Final = {"64 KiB": 64 << 10, "1 MiB": MIB, "8 MiB": 8 * MIB}
_ROUNDS: Final = 5
_CREDENTIALS: Final = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}


def s3(
    requests: Annotated[int, typer.Option(min=1, help="Requests per kind and size, in each of five rounds.")] = 20,
) -> frame.Table:
    """Measure what PUT and GET of an object cost the client."""
    os.environ |= _CREDENTIALS
    prepare_environment(os.environ)
    authority = trustme.CA()
    certificate = authority.issue_cert("127.0.0.1")
    spawn = multiprocessing.get_context("spawn")  # malloc reads its settings when a process starts
    with ExitStack() as stack:
        os.environ["AWS_CA_BUNDLE"] = os.environ["SSL_CERT_FILE"] = stack.enter_context(authority.cert_pem.tempfile())
        own = stack.enter_context(certificate.private_key_and_cert_chain_pem.tempfile())
        ports = stack.enter_context(spawn.Manager()).Queue()
        client = stack.enter_context(spawn.Pool(1))
        server = spawn.Process(target=_serve, args=(ports, own), daemon=True)
        server.start()
        try:
            rows = client.apply(_measure, ({"http": ports.get(), "https": ports.get()}, requests))
        finally:
            server.kill()
    return [
        ["CPU time of the client, ms", *_SIZES],
        *([name, *map(number, figures)] for name, figures in rows.items()),
    ]


def _measure(ports: dict[str, int], requests: int) -> dict[str, list[float]]:
    """Return the CPU milliseconds per request for each object size, by kind of request."""
    http, https = (f"{scheme}://127.0.0.1:{ports[scheme]}" for scheme in ("http", "https"))
    ways = {
        "S3, http": S3Location(bucket="bucket", endpoint=http, path_style=True),
        "S3, http, bodies not signed": S3Location(bucket="bucket", endpoint=http, path_style=True, sign_bodies=False),
        "S3, https": S3Location(bucket="bucket", endpoint=https, path_style=True),
        "Google, https": GoogleBucket(name="bucket", endpoint=https),
        "Azure, https": AzureBucket(name="bucket", endpoint=https, account=AzureAccount(name="account", key="a2V5")),
    }
    return {
        f"{kind}, {way}": figures
        for way, place in ways.items()
        for kind, figures in uvloop.run(_request_all(place, requests)).items()
    }


async def _open(place: S3Location | CloudBucket) -> ObjectStore:
    if isinstance(place, S3Location):
        return await S3Store.open(place, StoreLimits())
    login = StaticCredentials(**({"access_key": "a2V5"} if isinstance(place, AzureBucket) else {"token": "test"}))
    return CloudStore(place, place.connect(login), login)


async def _request_all(place: S3Location | CloudBucket, requests: int) -> dict[str, list[float]]:
    store = await _open(place)
    rows: dict[str, list[float]] = {"PUT": [], "GET": []}
    try:
        for size in _SIZES.values():
            body = [bytes(size // 8)] * 8

            async def put(body: list[bytes] = body) -> None:
                await store.put_if_absent("object", body)

            async def get(size: int = size) -> None:
                assert len(await store.get("object", length=size)) == size

            for name, request in (("PUT", put), ("GET", get)):
                rows[name].append(median([await _cpu_ms(request, requests) for _ in range(_ROUNDS)]))
    finally:
        await store.close()
    return rows


async def _cpu_ms(request: Callable[[], Awaitable[None]], count: int) -> float:
    await request()
    began_s = time.process_time()
    for _ in range(count):
        await request()
    return 1000 * (time.process_time() - began_s) / count


def _serve(ports: multiprocessing.Queue[int], certificate: str) -> None:
    """Run a stub store that discards all data. Put its HTTP port on ``ports``, then its HTTPS port."""
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificate)
    zeros = bytes(max(_SIZES.values()))

    async def respond(request: web.Request) -> web.Response:
        if request.method == "PUT":
            async for _ in request.content.iter_any():
                pass
            return web.Response(headers={"ETag": '"etag"'})
        first, last = request.headers["Range"].removeprefix("bytes=").split("-")
        headers = {
            "ETag": '"etag"',
            "Last-Modified": "Wed, 23 Dec 2026 00:00:00 GMT",
            "Content-Range": f"bytes {first}-{last}/{len(zeros)}",
        }
        return web.Response(status=206, body=zeros[int(first) : int(last) + 1], headers=headers)

    async def serve() -> None:
        app = web.Application()
        app.router.add_route("*", "/{path:.*}", respond)
        runner = web.AppRunner(app, access_log=None)
        await runner.setup()
        for context in (None, tls):
            await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
            ports.put(runner.addresses[-1][1])
        await asyncio.Event().wait()

    with suppress(KeyboardInterrupt):
        asyncio.run(serve())


if __name__ == "__main__":
    frame.run(s3)
