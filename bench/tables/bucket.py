"""An S3 bucket for the tables' files, which counts its requests and answers them with S3 Standard's modelled latency.

pyiceberg does not use Raylog's object stores, so the delays are added by a server: moto, in another process. Its own
time counts towards a request's delay.
"""

import multiprocessing
import os
import random
import time
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection
from typing import Any, Final

from raylog.storage.stores.latency_model import S3_STANDARD, OperationLatency

_LATENCIES: Final = {
    "GET": S3_STANDARD.get,
    "HEAD": S3_STANDARD.head,
    "PUT": S3_STANDARD.put,
    "POST": S3_STANDARD.put,
    "DELETE": S3_STANDARD.delete,
}
CREDENTIALS: Final = {"s3.access-key-id": "testing", "s3.secret-access-key": "testing"}
_PROCESSES: Final = multiprocessing.get_context("spawn")


class Bucket:
    def __init__(self) -> None:
        self.url = ""
        self._requests = _PROCESSES.Value("q", 0)
        self._is_slow = _PROCESSES.Value("b", False)

    @property
    def requests(self) -> int:
        return int(self._requests.value)

    @contextmanager
    def slow(self) -> Iterator[None]:
        """Apply the latency model. Preparing a table is faster without it."""
        self._is_slow.value = True
        try:
            yield
        finally:
            self._is_slow.value = False

    def serve(self, started: Connection) -> None:
        from werkzeug.test import Client

        from tests.harness.moto_server import make_moto_server

        server, rng = make_moto_server(0), random.Random(1)
        moto = server.app
        Client(moto).put("/raylog", headers={"Host": "s3.amazonaws.com"})

        def delayed(environ: dict[str, Any], respond: Any) -> list[bytes]:
            start_s = time.monotonic()
            with self._requests.get_lock():
                self._requests.value += 1
            body = list(moto(environ, respond))
            if self._is_slow.value:
                size_bytes = int(environ.get("CONTENT_LENGTH") or 0) + sum(map(len, body))
                time.sleep(max(0, start_s + _latency(environ).draw_s(rng, size_bytes) - time.monotonic()))
            return body

        server.app = delayed
        started.send(server.server_port)
        server.serve_forever()


def _latency(environ: dict[str, Any]) -> OperationLatency:
    return S3_STANDARD.list if "list-type" in environ["QUERY_STRING"] else _LATENCIES[environ["REQUEST_METHOD"]]


@contextmanager
def running_bucket() -> Iterator[Bucket]:
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"  # or the S3 client may ask a metadata service for its region
    bucket, (port, started) = Bucket(), _PROCESSES.Pipe(duplex=False)
    server = _PROCESSES.Process(target=bucket.serve, args=(started,), daemon=True)
    server.start()
    started.close()
    try:
        bucket.url = f"s3://raylog/bench?endpoint=http://127.0.0.1:{port.recv()}"
        yield bucket
    finally:
        server.terminate()
        server.join()
