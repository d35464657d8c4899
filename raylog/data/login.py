"""Finds the Kafka cluster of a data set, by what the caller gives or by the environment of the ``raylog`` command."""

import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from raylog.client.cluster import Cluster, pairs_of
from raylog.client.connection import DEFAULT_BOOTSTRAP_SERVER
from raylog.model.errors import RetryError

BOOTSTRAP_VARIABLE = "RAYLOG_BOOTSTRAP_SERVER"
PROPERTIES_VARIABLE = "RAYLOG_PROPERTIES"
_TIMEOUT_S = 30.0


@dataclass(frozen=True, kw_only=True)
class DataCluster(Cluster):
    """Its errors name arguments where the command's name options."""

    def away(self) -> RetryError:
        return RetryError(
            f"No Kafka broker lets this client in at {self.bootstrap} within {self.timeout_s:g} s: say where the cluster is with "
            f"bootstrap_servers='HOST:PORT' or {BOOTSTRAP_VARIABLE}, and how to log in with client_config or "
            f"{PROPERTIES_VARIABLE}."
        )


def cluster_of(
    bootstrap_servers: str | Sequence[str] | None,
    client_config: Mapping[str, str] | None,
    timeout_s: float = _TIMEOUT_S,
) -> DataCluster:
    """``client_config`` has librdkafka's settings, with the login. Raises InvalidError for malformed ones."""
    if bootstrap_servers is None:
        bootstrap_servers = os.environ.get(BOOTSTRAP_VARIABLE, DEFAULT_BOOTSTRAP_SERVER)
    elif not isinstance(bootstrap_servers, str):
        bootstrap_servers = ",".join(bootstrap_servers)
    if client_config is None:
        client_config = pairs_of(os.environ.get(PROPERTIES_VARIABLE, "").split(), PROPERTIES_VARIABLE)
    return DataCluster(bootstrap=bootstrap_servers, timeout_s=timeout_s, properties=dict(client_config))
