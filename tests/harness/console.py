"""Runs the web console in the test's process, and provides an HTTP client that stands in for a browser."""

import asyncio
import json
import os
import pickle
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from http.cookies import SimpleCookie
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch
from urllib.parse import quote, urlencode

from raylog.client.cluster import Cluster
from raylog.console import deep_search, record_reader
from raylog.console.door import reserve
from raylog.console.registry import Bucket, ConsoleConfig
from raylog.console.serving import serve
from raylog.model.runtime.clock import SystemClock
from raylog.storage.marker_store import put_marker
from raylog.storage.markers import NUMBER_BITS, Pin
from raylog.storage.stores.store_url import opened


@contextmanager
def running_console(
    bootstrap: str,
    *,
    needs_login: bool = False,
    certificate: str = "",
    store: str = "",
    metrics: Sequence[str] = (),
    **properties: str,
) -> Iterator[str]:
    """Run a console and yield its URL. With ``store``, it can read the bucket, but has no Ray for long searches."""
    bound = reserve("127.0.0.1:0")
    assert bound is not None
    cluster = Cluster(bootstrap=bootstrap, timeout_s=20, properties=properties)
    loop, stopped = asyncio.new_event_loop(), asyncio.Event()
    bucket = Bucket(store=store, ray="") if store else None
    served = ConsoleConfig(
        cluster=cluster, needs_login=needs_login, certificate=certificate, bucket=bucket, metrics=metrics
    )
    running = serve(served, bound, stopped.wait)
    thread = threading.Thread(target=loop.run_until_complete, args=(running,), name="console")
    thread.start()
    try:
        yield f"{'https' if certificate else 'http'}://127.0.0.1:{bound.getsockname()[1]}"
    finally:
        loop.call_soon_threadsafe(stopped.set)
        thread.join(30)
        loop.run_until_complete(loop.shutdown_default_executor())
        loop.close()
        bound.close()


@contextmanager
def searching_the_bucket() -> Iterator[list[dict[str, Any]]]:
    """Make consoles with a ``store`` continue even short searches in the bucket, with tasks that run in this process.
    Yield a list that collects the rows found there."""
    rows: list[dict[str, Any]] = []

    class LocalTasks:
        def results(self, task: Any, orders: Any) -> Iterator[Any]:
            for order in orders:
                result = asyncio.run(task(pickle.loads(pickle.dumps(order))))
                rows.extend(result.looked.rows if hasattr(result, "looked") else ())
                yield pickle.loads(pickle.dumps(result))

    with (
        patch.object(deep_search, "_tasks", lambda _: LocalTasks()),
        patch.object(deep_search, "_DEEP_RECORDS", 1),
        patch.object(record_reader, "_WINDOW_MAX", 1),
    ):
        yield rows


def sign_of_branch(bucket: Path, url: str, *, age_s: float) -> None:
    """Write the pin of a branch that is ``age_s`` seconds old and refers to no objects in the bucket."""
    rng = Random(url)
    branch = Pin(number=rng.getrandbits(NUMBER_BITS), url=url)
    key = branch.key

    async def put() -> None:
        async with opened(str(bucket), "bucket", SystemClock(), rng) as store:
            await put_marker(store, branch, rng)

    asyncio.run(put())
    then_s = (bucket / key).stat().st_mtime - age_s
    os.utime(bucket / key, (then_s, then_s))


class Browser:
    """A console client that keeps one user's session cookie and token."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._cookie = ""
        self.token = ""

    def session(self) -> dict[str, Any]:
        return self._welcomed(self.ask("GET", "/session"))

    def log_in(self, user: str, password: str) -> dict[str, Any]:
        return self._welcomed(self.ask("POST", "/login", {"user": user, "password": password}))

    def ask(
        self, method: str, path: str, body: object = None, *, fails: int = 0, host: str = "", **query: object
    ) -> Any:
        """Return the API's decoded response. With ``fails``, expect that HTTP status and return the error message."""
        status, said = self._ask(method, f"/api{quote(path)}{f'?{urlencode(query)}' if query else ''}", body, host)
        assert status == (fails or 200), said
        found = [json.loads(line) for line in said.splitlines()]
        if fails:
            return found[0]["error"]
        return found if "x-ndjson" in self._type else found[0]

    def page(self, path: str) -> str:
        status, said = self._ask("GET", path, None, "")
        assert status == 200, said
        return said

    def _welcomed(self, found: dict[str, Any]) -> dict[str, Any]:
        self.token = found["token"]
        return found

    def _ask(self, method: str, path: str, body: object, host: str) -> tuple[int, str]:
        headers = {"Cookie": self._cookie, "X-Raylog-Token": self.token, **({"Host": host} if host else {})}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self._address + path, data=data, headers=headers, method=method)
        try:
            answer = urllib.request.urlopen(request, timeout=60)
        except urllib.error.HTTPError as error:
            answer = error
        with answer:
            self.headers = answer.headers
            self._type = str(answer.headers["Content-Type"])
            for one in SimpleCookie(answer.headers["Set-Cookie"] or "").values():
                self._cookie = f"{one.key}={one.value}"
            return int(answer.status or 0), answer.read().decode()
