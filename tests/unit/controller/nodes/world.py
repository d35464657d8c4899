"""A cluster's metadata, and the nodes that it is told of."""

from collections import Counter
from dataclasses import replace
from uuid import UUID

from raylog.controller.admin.configs import alter_configs
from raylog.controller.admin.topics import create_topic
from raylog.controller.metadata.indexes import Trait
from raylog.controller.metadata.records import Adoption, Departure, PartitionsAdopted, PartitionsReleased
from raylog.controller.metadata.state import MetadataState
from raylog.controller.nodes.drains import evacuate, keep_drains, order_drain, with_drains
from raylog.controller.placement.node import Node
from raylog.controller.placement.node_leaders import register_broker, settle, shown_brokers
from raylog.controller.placement.rules import ClusterRules
from raylog.controller.placement.wal_changes import follow_wal
from raylog.model.admin import ConfigAlteration, ConfigChange, NewTopic

RULES = ClusterRules(wal_classes=("file", "object"), default_wal="file", leaders_per_class=1, topic_partitions_max=100)
MOUNTS = {"file": "", "object": ""}
A, B, C = (Node(name=name, start_id=f"start-{name}", mounts=MOUNTS) for name in "abc")
A_LEAVES = replace(A, is_draining=True)


class World:
    def __init__(self, *nodes: Node) -> None:
        self.state = MetadataState()
        self.nodes = nodes
        self.topics = 0
        self.starting: set[int] = set()
        """Leaders that are not there yet."""
        for port, node in enumerate(nodes):
            self.apply(register_broker(self.state, node_id=node.name, host="h", port=port, rack=None)[1])

    @property
    def rules(self) -> ClusterRules:
        return replace(RULES, nodes=self.nodes)

    def create(self, partitions: int, **configs: str) -> None:
        self.topics += 1
        topic = NewTopic(name=f"t{self.topics}", partitions=partitions, configs=dict(configs))
        self.apply(create_topic(self.state, self.rules, topic, UUID(int=self.topics)).records)

    def change_wal(self, name: str, wal: str | None) -> None:
        """By ``raylog.wal``. None deletes the setting."""
        change = ConfigChange(key="raylog.wal", op=0 if wal else 1, value=wal)
        alteration = ConfigAlteration(resource_type=2, name=name, changes=(change,))
        self.apply(alter_configs(self.state, self.rules, alteration))

    def adopt(self) -> None:
        for leader_id in list(self.state.leaders):
            led = tuple(
                Adoption(*partition, 7)
                for partition in self.state.led_by(leader_id)
                if self.state.partition(partition).epoch_base is None
            )
            self.apply([PartitionsAdopted(leader_id=leader_id, adopted=led)])

    def release(self, most: int | None = None) -> None:
        """Every leader hands over what is to move, or the first of it."""
        for leader_id in list(self.state.leaders):
            leaving = tuple(
                Departure(*partition, 1, 9)
                for partition in self.state.led_by(leader_id)
                if self.state.partition(partition).moving_to is not None
            )
            self.apply([PartitionsReleased(leader_id=leader_id, released=leaving[:most])])

    def apply(self, records) -> None:
        for record in records:
            self.state.apply(record)
            self.state.validate()

    def drain(self, *nodes: Node) -> None:
        """These nodes are there, of which Ray drains some."""
        self.apply(keep_drains(self.state, nodes))
        self.nodes = with_drains(self.state, nodes)
        self.apply(settle(self.state, self.nodes))
        self.apply(self.evacuation())

    def evacuation(self):
        return evacuate(self.state, self.nodes, lambda leader_id: leader_id not in self.starting)

    def run_round(self, *, dedicated_max: int = 50) -> bool:
        """One round of the controller's loop. Returns whether anything was to be done."""
        found = self.evacuation()
        self.apply(found)
        for topic in self.state.topics_with(Trait.CHANGING_WAL):
            moves = follow_wal(self.state, self.rules, topic, dedicated_max=dedicated_max)
            self.apply(moves)
            found += moves
        return bool(found)

    def order(self, name: str, *, drain: bool = True) -> None:
        """By an operator; Ray drains nothing."""
        present = [replace(node, is_draining=False) for node in self.nodes]
        self.apply(order_drain(self.state, present, name, drain=drain))
        self.drain(*present)

    def shown(self) -> list[str]:
        return [broker.node_id for broker in shown_brokers(self.state)]

    def led(self) -> Counter:
        """Partitions by node."""
        return Counter(
            self.state.leaders[partition.leader_id].node
            for topic in self.state.topics.values()
            for partition in topic.partitions
        )

    def classes(self) -> Counter:
        """Partitions by the WAL class of their leaders."""
        return Counter(
            self.state.leaders[partition.leader_id].wal_class
            for topic in self.state.topics.values()
            for partition in topic.partitions
        )
