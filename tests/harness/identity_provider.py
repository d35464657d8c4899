"""A local OAuth identity provider that publishes its keys and issues tokens for client credentials."""

import base64
import json
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs

from joserfc import jwt
from joserfc.jwk import KeySet, RSAKey

ISSUER = "https://idp.example/realms/kafka"
AUDIENCE = "raylog"
SECRET = "s3cret"


class IdentityProvider:
    """A context manager that runs the provider on loopback."""

    def __init__(self, *, lifetime_s: int = 300, tls: ssl.SSLContext | None = None) -> None:
        self.lifetime_s = lifetime_s
        self.is_away = False
        self.reads = 0
        """The number of requests for the signing keys."""
        self.grants = 0
        """The number of tokens issued over HTTP."""
        self._number = 0
        self.rotate()
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                provider.reads += 1
                self._answer(KeySet([provider.key]).as_dict(), status=200 if self.path == "/certs" else 404)

            def do_POST(self) -> None:
                form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
                name, _, secret = base64.b64decode(self.headers["Authorization"].split()[1]).decode().partition(":")
                if secret != SECRET or form["grant_type"] != ["client_credentials"]:
                    self._answer({"error": "invalid_client"}, status=401)
                    return
                provider.grants += 1
                token = provider.token(name)
                self._answer({"access_token": token, "token_type": "Bearer", "expires_in": provider.lifetime_s})

            def _answer(self, value: object, status: int = 200) -> None:
                body = json.dumps(value).encode()
                self.send_response(503 if provider.is_away else status)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.05,))
        if tls is not None:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        address = f"{'http' if tls is None else 'https'}://127.0.0.1:{self._server.server_port}"
        self.keys_url = f"{address}/certs"
        self.token_url = f"{address}/token"

    def rotate(self) -> None:
        """Sign with a new key, and forget the old one."""
        self._number += 1
        self.key = RSAKey.generate_key(2048, {"use": "sig", "kid": f"key-{self._number}"})

    def token(self, user: str = "alice", **claims: Any) -> str:
        """Return a signed token for the user. Claims set to None are omitted."""
        now = int(time.time())
        said = {"iss": ISSUER, "aud": AUDIENCE, "sub": user, "iat": now, "exp": now + self.lifetime_s, **claims}
        given = {name: value for name, value in said.items() if value is not None}
        return jwt.encode({"alg": "RS256", "kid": self.key.kid}, given, self.key)

    def __enter__(self) -> IdentityProvider:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()
