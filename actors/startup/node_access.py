"""Makes ``raylog ray start`` require Ray's token and encrypt Ray's calls. Ray's ports run any code as Raylog."""

import secrets
import sys
from collections.abc import MutableMapping, Sequence
from contextlib import suppress
from pathlib import Path

from raylog.actors.startup.cluster_token import replace_private_file
from raylog.actors.startup.ray_hook import USE_TLS, enable_tls, read_token, token_file
from raylog.actors.startup.ray_tls import (
    NAMES_VARIABLE,
    NO_TOKEN,
    has_issued_certificate,
    issue_certificate,
    verified_head,
)
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError


def require_node_token(arguments: Sequence[str], environ: MutableMapping[str, str]) -> None:
    """Enable token authentication for these ``ray start`` arguments, and create the token on a head that has none.
    Raises InvalidError if another node has none, or if the environment disables authentication."""
    if (mode := environ.get("RAY_AUTH_MODE") or "token").lower() != "token":
        raise InvalidError(
            f"RAY_AUTH_MODE={mode} would let anyone who reaches Ray's ports run code as Raylog: unset that variable."
        )
    environ["RAY_AUTH_MODE"] = "token"
    if read_token(environ):
        return
    path = Path(token_file(environ))
    if environ.get("RAY_AUTH_TOKEN"):
        raise InvalidError("RAY_AUTH_TOKEN is blank: set it to the cluster's token, or unset it.")
    if environ.get("RAY_AUTH_TOKEN_PATH") or (path.exists() and path.stat().st_size):
        raise InvalidError(f"Cannot read Ray's authentication token from {path}: put the cluster's token there.")
    if "--head" not in arguments:
        raise InvalidError(NO_TOKEN)
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_private_file(path, secrets.token_hex(32).encode())
    except OSError as error:
        raise InvalidError(f"Cannot create Ray's authentication token ({error}): set RAY_AUTH_TOKEN.") from error
    sys.stderr.write(f"Created Ray's authentication token. Copy {path} to each machine that joins this cluster.\n")


def secure_node(arguments: Sequence[str], environ: MutableMapping[str, str]) -> list[str]:
    """Require the token and, unless the operator has set ``RAY_USE_TLS``, enable TLS. Call this before importing Ray.

    Returns the arguments to start Ray with. Raises InvalidError if this node cannot join its head.
    """
    require_node_token(arguments, environ)
    if USE_TLS in environ and not has_issued_certificate(environ):
        return list(arguments)
    certificate = issue_certificate(environ, [_option(arguments, "--node-ip-address")])
    enable_tls(environ, certificate.variables)
    head = None
    with suppress(InvalidError):  # Ray reports a malformed address
        head = None if "--head" in arguments else HostPort.parse(_option(arguments, "--address"))
    if head is None or (verified := verified_head(head, certificate)) == head:
        return list(arguments)
    sys.stderr.write(
        f"The certificate of Ray's head does not cover {head.host}, so this node uses {verified.host}. If that name "
        f"may move to another machine, start the head with {NAMES_VARIABLE}={head.host}.\n"
    )
    return [*arguments, f"--address={verified}"]


def _option(arguments: Sequence[str], name: str) -> str:
    """Return an option's last value, as Ray does, or an empty string."""
    found, words = "", iter(arguments)
    for word in words:
        if word.partition("=")[0] == name:
            found = word.partition("=")[2] or next(words, "")
    return found
