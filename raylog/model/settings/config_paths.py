"""Expands ``~`` in every path of a cluster's configuration, on the machine that runs the command."""

import os
import re
from collections.abc import Callable
from dataclasses import replace
from typing import Final, assert_never

from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
from raylog.model.security import KEYS_URL
from raylog.model.settings.listener_keys import FILES
from raylog.model.text.paths import expand_home
from raylog.model.wal_kinds import wal_kind_of

_CATALOG_PATHS: Final = ("warehouse", "uri", "ssl.cabundle", "ssl.client.cert", "ssl.client.key")
_ZONE_FOLDER: Final = re.compile(r"(\Azones:\s*|,\s*)([^,]+)")


def with_expanded_paths(config: ClusterConfig, warn: Callable[[str], None]) -> ClusterConfig:
    """Return the configuration with ``~`` expanded. Raises InvalidError if that fails, or if a new bucket's path is
    the result of an unexpanded or empty variable. Calls ``warn`` for other paths that are probably mistakes.
    """
    return replace(
        config,
        store=_folder("store", _store(config.store), warn),
        follow=_folder("follow", config.follow, warn),
        run_dir=_folder("run_dir", config.run_dir, warn),
        relay=expand_home(config.relay),
        tls_certificate=expand_home(config.tls_certificate),
        tls_key=expand_home(config.tls_key),
        tls_client_ca=expand_home(config.tls_client_ca),
        wal={name: _wal_url(url) for name, url in config.wal.items()},
        broker={name: _broker_value(name, value) for name, value in config.broker.items()},
        catalog={name: expand_home(text) if name in _CATALOG_PATHS else text for name, text in config.catalog.items()},
    )


def _store(url: str) -> str:
    """Keep a new cluster off the local disk if it was meant for a bucket. An existing cluster's folder stays usable."""
    url = url.lstrip()
    if (not url or url.startswith("$")) and not os.path.isdir(os.path.join(url.partition("?")[0], "metadata")):
        cause = f"is {url}, but Raylog does not expand variables" if url else "is empty"
        raise InvalidError(f"'store' {cause}: write a bucket's URL, or a folder such as ./raylog-data.")
    return url or "."


def _folder(name: str, path: str, warn: Callable[[str], None]) -> str:
    if path.startswith("$"):
        warn(f"Raylog does not expand variables, so '{name}' is the folder ./{path}: write the path itself.")
    literal = path.partition("?")[0]
    if name == "store" and path.startswith("~") and os.path.isdir(literal):
        # Starting an empty cluster in the home directory would look like the loss of this folder's records.
        warn(
            f"'{name}' is the existing folder ./{literal}, not one in a home directory: write ./{path} to confirm "
            "this, or write the full path."
        )
        return f"./{path}"
    return expand_home(path)


def _file_url(text: str) -> str:
    return expand_home(f"file://{text}" if text.startswith("~") else text)


def _wal_url(url: str) -> str:
    kind = wal_kind_of(url)
    match kind:
        case "zones":
            return _ZONE_FOLDER.sub(lambda found: found[1] + _file_url(found[2]), url)
        case "file" | "object" | None:
            return _file_url(url)
        case _:
            assert_never(kind)


def _broker_value(name: str, value: str) -> str:
    if name == KEYS_URL:
        return _file_url(value)
    return expand_home(value.strip()) if name.endswith(FILES) else value
