"""How the controller counts offline partitions. tests/containers/test_alerts.py covers whole outages."""

from uuid import UUID

from prometheus_client import CollectorRegistry

from raylog.controller.metadata.records import Adoption, LeaderAdded, PartitionsAdded, PartitionsAdopted, TopicCreated
from raylog.controller.metadata.state import MetadataState
from raylog.controller.metrics import ControllerMetrics

TOPIC = UUID(int=1)


def test_a_partition_is_offline_if_its_leader_is_down_or_its_adoption_is_overdue():
    registry, state = CollectorRegistry(), MetadataState()
    metrics = ControllerMetrics(registry)

    def offline(*records, down=()):
        for record in records:
            state.apply(record)
            metrics.show(state)
        metrics.show_health(state, set(down), 0)
        return registry.get_sample_value("raylog_controller_unadopted_partitions")

    created = TopicCreated(topic_id=TOPIC, name="t", configs={}, internal=False, leaders=(1,))
    assert offline(LeaderAdded(leader_id=1, wal_class="object"), created) == 0
    adopted = PartitionsAdopted(leader_id=1, adopted=(Adoption(TOPIC, 0, 0),))
    assert offline(adopted, PartitionsAdded(topic_id=TOPIC, leaders=(1,))) == 0, "another partition is pending now"
    assert offline() == 1
    assert offline(down=[1]) == 2
