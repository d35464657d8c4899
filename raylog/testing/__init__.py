"""Gives a test a real Kafka endpoint, without Docker, Java or Ray (docs/guides/testing.md).

The clusters run in a child process, so that tools which patch the test's clock, threads or sockets do not affect them.
pytest imports this module in every project that has Raylog installed, so it must not import the broker.
"""

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager

from raylog.testing._host_client import shared_host

__all__ = ["KafkaCluster", "Settings", "kafka_cluster"]

Settings = Mapping[str, str | int | float | bool]
"""Broker or topic settings, by their Kafka names."""

_DEFAULTS: Settings = {
    "transaction.state.log.num.partitions": 4,
    "group.streams.initial.rebalance.delay.ms": 0,
    **{f"group.{kind}.heartbeat.interval.ms": 100 for kind in ("consumer", "share", "streams")},
    **{f"group.{kind}.min.heartbeat.interval.ms": 1 for kind in ("consumer", "share", "streams")},
}


class KafkaCluster:
    """A running cluster with one broker, as provided by ``kafka_cluster`` and the pytest fixtures."""

    def __init__(self) -> None:
        self._host = shared_host()
        self._id = os.urandom(8).hex()
        self._addresses: dict[str, str] = {}
        self._is_stopped = False

    @property
    def bootstrap_servers(self) -> str:
        """The value for a client's ``bootstrap.servers``, such as ``127.0.0.1:40123``."""
        return self._addresses["bootstrap_servers"]

    @property
    def schema_registry_url(self) -> str:
        """The schema registry's URL, such as ``http://127.0.0.1:40125``. Raises RuntimeError if there is none."""
        if not (url := self._addresses["schema_registry_url"]):
            raise RuntimeError(
                "This cluster has no schema registry: pass registry=True to kafka_cluster or to @pytest.mark.raylog."
            )
        return url

    def create_topic(self, name: str, partitions: int | None = None, *, settings: Settings | None = None) -> None:
        """Create a topic, and wait until it accepts records. ``partitions`` defaults to ``num.partitions``.

        Raises ValueError if the topic exists or is invalid.
        """
        if not isinstance(name, str) or not isinstance(partitions, int | None):
            raise TypeError(f"Cannot create topic {name!r} with {partitions!r} partitions: pass a str and an int.")
        if self._is_stopped or not self._host.is_usable:
            raise RuntimeError("The cluster is not running: use it only inside its 'with' block or fixture.")
        topic = {"name": name, "partitions": -1 if partitions is None else partitions}
        self._host.call("create_topic", {"cluster_id": self._id, **topic, "settings": _as_text(settings or {})})

    def _start(self, settings: Settings, *, registry: bool) -> None:
        options = {"settings": _as_text(settings), "registry": bool(registry), "directory": os.getcwd()}
        self._addresses = self._host.call("start", {"cluster_id": self._id, **options})

    def _stop(self) -> None:
        self._is_stopped = True
        if self._host.is_usable:
            self._host.call("stop", {"cluster_id": self._id})


@contextmanager
def kafka_cluster(
    *, topics: Mapping[str, int] | Iterable[str] = (), settings: Settings | None = None, registry: bool = False
) -> Iterator[KafkaCluster]:
    """Run a new cluster on a free loopback port. It keeps its records in memory, and discards them on exit.

    ``topics`` lists the topics to create, or maps their names to partition counts. ``settings`` are broker settings.
    With ``registry``, the cluster also runs a schema registry. Raises ValueError if a topic or setting is invalid.
    """
    if isinstance(topics, str):
        raise TypeError(f"topics must be a list or a mapping: write topics=[{topics!r}].")
    cluster = KafkaCluster()
    try:
        cluster._start({**_DEFAULTS, **(settings or {})}, registry=registry)
        for name in topics:
            cluster.create_topic(name, topics[name] if isinstance(topics, Mapping) else None)
        yield cluster
    finally:
        cluster._stop()


def _as_text(settings: Settings) -> dict[str, str]:
    return {name: str(value).lower() if isinstance(value, bool) else str(value) for name, value in settings.items()}
