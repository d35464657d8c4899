"""A local HTTP server with canned JSON responses, which stands in for a schema registry or a catalog."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any


class Answers:
    """The server's state. ``answers`` maps each path to a body or an error status, and may change while serving."""

    def __init__(self) -> None:
        self.answers: dict[str, Any] = {}
        self.busy: list[str] = []
        """Retry-After values in seconds. Each one makes the server reject one request with status 429."""
        self.redirects: dict[str, str] = {}
        """The URL to which each path redirects."""
        self.asked: list[str] = []
        self.logins: set[str | None] = set()
        self.url = ""


@contextmanager
def serving[AnswersT: Answers](answers: AnswersT) -> Iterator[AnswersT]:
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            answers.asked.append(self.path)
            answers.logins.add(self.headers["Authorization"])
            if self.path in answers.redirects:
                self.send_response(307)
                self.send_header("Location", answers.redirects[self.path])
                self.end_headers()
                return
            answer = 429 if answers.busy else answers.answers.get(self.path, 404)
            self.send_response(answer if isinstance(answer, int) else 200)
            if answers.busy:
                self.send_header("Retry-After", answers.busy.pop(0))
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

        def log_message(self, *_: Any) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        answers.url = f"http://127.0.0.1:{server.server_port}"
        thread = Thread(target=server.serve_forever, daemon=True)
        thread.start()
        try:
            yield answers
        finally:
            server.shutdown()
            thread.join()
