"""Expands ``~`` in every path of a cluster's configuration, on the machine that runs the command."""

import os
import re
from dataclasses import replace
from typing import Final

from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError
from raylog.model.security import KEYS_URL
from raylog.model.settings.listener_keys import FILES
from raylog.model.text.paths import expand_home

_CATALOG_PATHS: Final = ("warehouse", "uri", "ssl.cabundle", "ssl.client.cert", "ssl.client.key")
_ZONE_FOLDER: Final = re.compile(r"(\Azones:\s*|,\s*)([^,]+)")


def with_expanded_paths(config: ClusterConfig) -> ClusterConfig:
    """Return the configuration with ``~`` expanded. Raises InvalidError if that fails, or if the path of a folder that
    Raylog would create is probably a mistake."""
    return replace(
        config,
        store=_folder("store", config.store),
        follow=_folder("follow", config.follow),
        run_dir=_folder("run_dir", config.run_dir),
        tls_certificate=expand_home(config.tls_certificate),
        tls_key=expand_home(config.tls_key),
        tls_client_ca=expand_home(config.tls_client_ca),
        wal={name: _wal_url(url) for name, url in config.wal.items()},
        broker={name: _broker_value(name, value) for name, value in config.broker.items()},
        catalog={name: expand_home(text) if name in _CATALOG_PATHS else text for name, text in config.catalog.items()},
    )


def _folder(name: str, path: str) -> str:
    if path.startswith("$"):
        raise InvalidError(f"'{name}' begins with $, but Raylog does not expand variables: write the path itself.")
    if path[:1].isspace():
        raise InvalidError(f"'{name}' begins with a space: remove it.")
    expanded = expand_home(path)
    literal = path.partition("?")[0]
    if name == "store" and expanded != path and os.path.isdir(literal):
        # Starting an empty cluster in the home directory would look like the loss of this folder's records.
        raise InvalidError(
            f"The store {path} means {expanded}, but there is also a folder ./{literal} in the current directory: "
            f"write ./{path} to use that folder, or move it away."
        )
    return expanded


def _file_url(text: str) -> str:
    return expand_home(f"file://{text}" if text.startswith("~") else text)


def _wal_url(url: str) -> str:
    if url.startswith("zones:"):
        return _ZONE_FOLDER.sub(lambda found: found[1] + _file_url(found[2]), url)
    return _file_url(url)


def _broker_value(name: str, value: str) -> str:
    if name == KEYS_URL:
        return _file_url(value)
    return expand_home(value.strip()) if name.endswith(FILES) else value
