"""Whether every node serves, as a client sees it that knows only this node."""

import time
from collections.abc import Callable, Sequence
from typing import Any

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from raylog.actors.process.spares import SPARE_TITLE
from raylog.client.cluster import Cluster
from raylog.client.controller import balance_of
from raylog.model.errors import RaylogError
from tests.hosts import host, network

_ANSWER_S = 3.0
_REPORT_S = 5.0
_LOOK_EVERY_S = 0.5
_SPARES = 2
"""One for each WAL class, on hosts with two processors."""


def bootstrap(*names: str) -> str:
    return ",".join(f"{network.ADDRESSES[name]}:9092" for name in names)


def known_to(name: str) -> frozenset[str]:
    """The nodes to which a node sends clients. None when it does not answer."""
    admin = AdminClient({"bootstrap.servers": bootstrap(name), "log_level": 0})
    try:
        return frozenset(str(broker.host) for broker in admin.list_topics(timeout=_ANSWER_S).brokers.values())
    except KafkaException:
        return frozenset()


def is_whole(nodes: Sequence[str] = network.NODES) -> bool:
    everyone = {network.ADDRESSES[name] for name in nodes}
    return all(known_to(name) == everyone for name in nodes)


def standby() -> dict[str, Any]:
    """Return the controller's report on its standby, which is empty if there is none or no response."""
    try:
        report = balance_of(Cluster(bootstrap=bootstrap(*network.NODES), timeout_s=_REPORT_S))
    except RaylogError:
        return {}
    return report["standby_controller"] or {}


def wait_for_standby() -> None:
    """Wait until any zone could be lost."""

    def is_ready() -> bool:
        found = standby()
        return found.get("state") == "ready" and not found["guests"] and is_whole()

    time_until(is_ready, "all nodes serve, and the standby is ready")


def wait_until_settled(seconds_max: float, spares: int = _SPARES) -> None:
    """Until the nodes with leaders have their spare processes, as in a cluster that did not start just now. On a busy
    machine that may take longer."""
    until = time.monotonic() + seconds_max
    while time.monotonic() < until and any(host.titles(name).count(SPARE_TITLE) < spares for name in network.NODES[1:]):
        time.sleep(_LOOK_EVERY_S)


def wait_until_whole(seconds_max: float, nodes: Sequence[str] = network.NODES) -> float | None:
    """How long it has taken. None: longer than that."""
    began = time.monotonic()
    while not is_whole(nodes):
        if time.monotonic() - began > seconds_max:
            return None
        time.sleep(_LOOK_EVERY_S)
    return time.monotonic() - began


def time_until(reached: Callable[[], object], what: str, seconds_max: float = 300) -> float:
    """Print and return how long it takes to reach a state."""
    began_s = time.monotonic()
    while not reached():
        if time.monotonic() - began_s > seconds_max:
            raise TimeoutError(f"it never happened: {what}")
        time.sleep(_LOOK_EVERY_S)
    print(f"After {(taken_s := time.monotonic() - began_s):.0f} s, {what}")
    return taken_s
