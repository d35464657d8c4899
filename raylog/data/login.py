"""Resolves the cluster's address and credentials, from arguments or the ``raylog`` command's environment variables."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from raylog.client.cluster import Cluster
from raylog.client.connection import DEFAULT_BOOTSTRAP_SERVER
from raylog.client.properties import PROPERTIES_VARIABLE, environment_properties, split_bootstrap
from raylog.model.errors import InvalidError, RetryError

BOOTSTRAP_VARIABLE = "RAYLOG_BOOTSTRAP_SERVER"
_TIMEOUT_S = 30.0
_REMEDIES = {
    "MSG_SIZE_TOO_LARGE": "Raise the topic's max.message.bytes and pass client_config={'message.max.bytes': '…'}."
}
"""Replacements for the advice that names command-line flags."""


@dataclass(frozen=True, kw_only=True)
class DataCluster(Cluster):
    """A cluster client whose connection error suggests Python arguments instead of command-line flags."""

    def unavailable_error(self) -> RetryError:
        return RetryError(
            f"Could not connect to a Kafka broker at {self.bootstrap} within {self.timeout_s:g} s: set the address "
            f"with bootstrap_servers='HOST:PORT' or {BOOTSTRAP_VARIABLE}, and the credentials with client_config or "
            f"{PROPERTIES_VARIABLE}."
        )


def cluster_of(
    bootstrap_servers: str | Sequence[str] | None,
    client_config: Mapping[str, str] | None,
    timeout_s: float = _TIMEOUT_S,
) -> DataCluster:
    """Return a client for the cluster, using environment variables for arguments that are None.

    ``client_config`` holds librdkafka settings, including credentials. Raises InvalidError if the settings are
    malformed, or name other servers than ``bootstrap_servers``.
    """
    in_properties, properties = split_bootstrap(environment_properties() if client_config is None else client_config)
    if bootstrap_servers is None:
        bootstrap_servers = in_properties or os.environ.get(BOOTSTRAP_VARIABLE, DEFAULT_BOOTSTRAP_SERVER)
    elif not isinstance(bootstrap_servers, str):
        bootstrap_servers = ",".join(bootstrap_servers)
    if client_config is not None and in_properties and _addresses(in_properties) != _addresses(bootstrap_servers):
        raise InvalidError(
            f"bootstrap_servers is '{bootstrap_servers}', but client_config has bootstrap.servers='{in_properties}': "
            "remove one of the two."
        )
    cluster = DataCluster(bootstrap=bootstrap_servers, timeout_s=timeout_s, properties=properties)
    return replace(cluster, remedies={**cluster.remedies, **_REMEDIES})


def _addresses(servers: str) -> set[str]:
    return set(servers.replace(",", " ").split())
