"""The clusters that are compared. Each runs on the three nodes of ``tests/hosts``, one in each zone."""

import shutil
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, Protocol

import psutil

from bench.harness import frame, jit
from bench.harness.servers import KafkaServer, ServerError
from bench.traffic.cases import Case
from raylog.client import connection
from raylog.client.cluster import Cluster
from raylog.client.controller import balance_of, move_now
from raylog.costs.bill import Need
from raylog.lab.servers import kafka_server
from raylog.lab.watch import from_pages
from raylog.model.errors import RaylogError
from tests.hosts import cluster, health, host, network
from tests.hosts.enclosure import folder

_SHARED: Final = "file:///mnt/nfs"
"""The folder that all hosts mount."""
_ZONE_BUCKETS: Final = ("zone-a", "zone-b", "zone-c")
_POLL_TIMEOUT_S: Final = 5.0
_DESCRIBE_QUORUM: Final = 55
_KAFKA_SETTINGS: Final = {
    "default.replication.factor": "3",
    "min.insync.replicas": "2",
    "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    # These are Kafka's defaults, which the lab's single broker lowers.
    "offsets.topic.replication.factor": "3",
    "transaction.state.log.replication.factor": "3",
    "transaction.state.log.min.isr": "2",
    "group.initial.rebalance.delay.ms": "3000",
}


class Column(StrEnum):
    FILE = "file"
    RELAY = "relay"
    ZONES = "zones"
    OBJECT = "object"
    KAFKA = "kafka"

    @property
    def wal_url(self) -> str:
        """The URL of the cluster's default WAL class. Kafka's is only an input of the estimate, which ignores it."""
        match self:
            case Column.FILE | Column.RELAY:
                return f"{_SHARED}/wal"
            case Column.ZONES:
                return f"zones:{','.join(f'{_SHARED}/{name}' for name in _ZONE_BUCKETS)}?latency=s3-express"
            case Column.OBJECT | Column.KAFKA:
                return "object:"


class System(Protocol):
    """The operations in which Raylog and Kafka differ. Nodes are named as in ``tests.hosts.network``."""

    def controller_node(self) -> str:
        """Return the node of the active controller."""

    def partitions_led(self, node: str, case: Case) -> int:
        """Return how many partitions of the case's topic have their leader on the node."""

    def restore(self, node: str) -> None:
        """Start a node that has lost power, and wait until the cluster can survive another loss."""

    def jit_seconds(self) -> float | None:
        """Return the cumulative CPU time of JIT compilers, or None if there are none."""

    def puts(self) -> float | None:
        """Return the cumulative number of PUTs to the cluster's bucket, or None if there is no bucket."""

    def check_layout(self, priced: Need) -> None:
        """Raise ServerError unless this is the cluster that the estimate prices."""


def client(timeout_s: float) -> Cluster:
    return Cluster(bootstrap=health.bootstrap(*network.NODES), timeout_s=timeout_s)


@contextmanager
def running(column: Column, jit_passes_max: int) -> Iterator[System]:
    """Start a new cluster, and delete it on exit. A failure keeps its logs."""
    if column is Column.KAFKA:
        with _Kafka(libraries=kafka_server.download(), parent=folder()) as kafka:
            for share in jit.warm_up(kafka, jit_passes_max):
                frame.CONSOLE.print(f"{share.name}: {share.value:.0f} {share.unit}")
            yield kafka
        shutil.rmtree(kafka.folder)
    else:
        yield _Raylog(column)
        cluster.stop()


class _Raylog:
    def __init__(self, column: Column) -> None:
        """Start the cluster.

        The bucket's ``latency`` option also makes Raylog treat the folder as a cloud bucket: leaders ration their PUTs,
        and never bypass a file WAL on the same disk.
        """
        for name in ("wal", *_ZONE_BUCKETS):
            (folder() / "nfs" / name).mkdir()
            (folder() / "nfs" / name).chmod(0o777)
        has_relay = column is Column.RELAY
        wal = Column.FILE if has_relay else column
        config = f'default_wal = "{wal}"\n[wal]\n{wal} = "{column.wal_url}"\n'
        cluster.start(f"{_SHARED}/bucket?latency=s3-standard", None, has_relay=has_relay, config=config)
        health.wait_for_standby()

    def controller_node(self) -> str:
        standby = health.standby()
        if standby.get("state") != "ready" or standby["guests"]:
            raise ServerError("The standby controller is not ready, and may be the active one: use an idle machine.")
        [node] = (name for name in network.NODES if _count(name, "ray::ControllerActor"))
        return node

    def partitions_led(self, node: str, case: Case) -> int:
        """Metadata names only gateways, so ask the controller."""
        asked = client(_POLL_TIMEOUT_S)
        own = {leader["leader"] for leader in balance_of(asked)["leaders"] if leader["node"] == network.ADDRESSES[node]}
        reports = (balance_of(asked, f"{case.name}:{index}") for index in range(case.partitions))
        return sum(report["explanation"]["leader"] in own for report in reports)

    def restore(self, node: str) -> None:
        host.start(node)
        health.wait_for_standby()

    def jit_seconds(self) -> None:
        return None

    def puts(self) -> float:
        counts = from_pages([f"http://{network.ADDRESSES[name]}:9404/metrics" for name in network.NODES])
        return counts.get("put", 0.0) + counts.get("put_if_absent", 0.0)

    def check_layout(self, priced: Need) -> None:
        nodes = len(network.NODES)
        gateways = sum(_count(name, "ray::GatewayActor") for name in network.NODES) / nodes
        busy = sum(leader["partitions"] > 0 for leader in balance_of(client(_POLL_TIMEOUT_S))["leaders"])
        leaders = busy / len(cluster.OTHERS)  # the head runs no leader process
        found = f"{nodes} nodes with --leaders {leaders:g} --gateways {gateways:g}"
        expected = f"{priced.nodes} nodes with {priced.settings}"
        if found != expected:
            raise ServerError(f"The estimate prices {expected}, but the cluster has {found}.")


def _count(node: str, title: str) -> int:
    return sum(each.startswith(title) for each in host.titles(node))


@dataclass(kw_only=True)
class _KafkaNode(KafkaServer):
    """A broker and controller in a node's network namespace. Its id is the node's index."""

    node: str

    @property
    def bootstrap(self) -> str:
        return health.bootstrap(self.node)

    def command(self) -> Sequence[str]:
        return [*network.inside(self.node), *super().command()]

    def _addresses(self) -> dict[str, str]:
        voters = (f"{index}@{network.ADDRESSES[name]}:9093" for index, name in enumerate(network.NODES))
        return {
            "node.id": str(network.NODES.index(self.node)),
            "broker.rack": network.ZONES[self.node],
            "controller.quorum.voters": ",".join(voters),
            "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://{network.ADDRESSES[self.node]}:9093",
        }


@dataclass(kw_only=True)
class _Kafka(KafkaServer):
    """All three nodes as one server, whose CPU time is their sum."""

    replication_factor: int = 3
    _nodes: dict[str, _KafkaNode] = field(init=False, default_factory=dict)

    @property
    def bootstrap(self) -> str:
        return health.bootstrap(*network.NODES)

    def start(self) -> None:
        for name in network.NODES:
            network.plug(name)
            self._nodes[name] = _KafkaNode(
                node=name,
                title=f"Kafka on {name}",
                parent=self.folder,
                libraries=self.libraries,
                cluster_id=self.cluster_id,
                settings=_KAFKA_SETTINGS,
            )
        with ThreadPoolExecutor() as pool:  # a node is not ready without a quorum
            list(pool.map(_KafkaNode.__enter__, self._nodes.values()))
        health.time_until(health.is_whole, "all nodes serve")

    def stop(self) -> None:
        for node in self._nodes.values():
            node.kill()

    def processes(self) -> list[psutil.Process]:
        return [process for node in self._nodes.values() for process in node.processes()]

    def check_alive(self) -> None:
        for node in self._nodes.values():
            node.check_alive()

    def controller_node(self) -> str:
        topics = [{"topic_name": "__cluster_metadata", "partitions": [{"partition_index": 0}]}]
        [log] = connection.ask(client(_POLL_TIMEOUT_S), _DESCRIBE_QUORUM, 0, topics=topics).topics
        return network.NODES[int(log.partitions[0].leader_id)]

    def partitions_led(self, node: str, case: Case) -> int:
        partitions = client(_POLL_TIMEOUT_S).metadata(case.name).topics[case.name].partitions.values()
        return sum(partition.leader == network.NODES.index(node) for partition in partitions)

    def restore(self, node: str) -> None:
        network.plug(node)
        self._nodes[node].start()
        health.time_until(self._is_whole, "all replicas are in sync, and the preferred ones lead")

    def puts(self) -> None:
        return None

    def check_layout(self, priced: Need) -> None:
        if priced.nodes != len(self._nodes):
            raise ServerError(f"The estimate prices {priced.nodes} brokers, but the cluster has {len(self._nodes)}.")

    def _is_whole(self) -> bool:
        """Also elects the preferred leaders, which Kafka itself does only every five minutes."""
        asked = client(_POLL_TIMEOUT_S)
        try:
            move_now(asked)
            topics = asked.metadata().topics.values()
        except RaylogError:
            return False
        partitions = (partition for topic in topics for partition in topic.partitions.values())
        return all(len(each.isrs) == len(self._nodes) and each.leader == each.replicas[0] for each in partitions)
