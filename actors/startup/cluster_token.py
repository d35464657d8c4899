"""Keeps Ray's authentication token unchanged on a head that ``ray up`` has started, whichever operator runs it again.

The GCS reads the token once, but each new process reads it from a file. A replaced token would therefore stop all
restarts of roles on the head, and keep new nodes from joining. The head has three copies in ``~/.ray``:

- ``uploaded_token`` is where the cluster file puts the operator's token.
- ``auth_token`` is Ray's default, which commands read and new workers receive. ``ray up`` also overwrites it with
  the operator's token.
- ``cluster_token`` is never uploaded, and overrides the other two.

deploy/setup_node.sh runs this file with the system's Python, so it needs only the standard library of Python 3.10.
"""

import os
import sys
import tempfile
from collections.abc import MutableMapping, Sequence
from pathlib import Path
from typing import Final

_WARNING: Final = (
    "raylog: warning: the uploaded authentication token differs from this cluster's, and was discarded. To reach Ray "
    "from your workstation, copy ~/.ray/cluster_token from the head to your ~/.ray/auth_token. To change the cluster's "
    "token instead, follow the manual's guide to cloud VMs."
)


def keep_token() -> Path | None:
    """Write the cluster's token to all three files, with a warning if one had another. Return the file that uploads
    never change, or None if the head has no token. Raises OSError."""
    paths = [Path.home() / ".ray" / name for name in ("cluster_token", "auth_token", "uploaded_token")]
    found = {path: path.read_bytes().strip() if path.exists() else b"" for path in paths}
    tokens = list(dict.fromkeys(filter(None, found.values())))
    if not tokens:
        return None
    if len(tokens) > 1:
        sys.stderr.write(f"{_WARNING}\n")
    for path in paths:  # including the upload, which Ray also copies to new workers
        if found[path] != tokens[0]:
            replace_private_file(path, tokens[0])
    return paths[0]


def use_cluster_token(arguments: Sequence[str], environ: MutableMapping[str, str]) -> None:
    """If these ``ray start`` arguments come from ``ray up``, keep the head's token, and make Ray's processes read it
    from the file that uploads never change."""
    if not any(word.partition("=")[0] == "--autoscaling-config" for word in arguments):
        return
    try:
        if (kept := keep_token()) and "RAY_AUTH_TOKEN" not in environ:
            environ.setdefault("RAY_AUTH_TOKEN_PATH", str(kept))
    except OSError as error:  # a full disk must not keep Ray from starting
        sys.stderr.write(f"raylog: warning: cannot protect the cluster's token in ~/.ray from uploads: {error}\n")


def replace_private_file(path: Path, token: bytes) -> None:
    """Replace the file atomically, with one that only its owner can read."""
    descriptor, temporary = tempfile.mkstemp(dir=path.parent)
    os.close(descriptor)
    try:
        with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_SYNC), "wb") as file:
            file.write(token)
        Path(temporary).replace(path)
    finally:
        Path(temporary).unlink(missing_ok=True)


if __name__ == "__main__":
    keep_token()
