"""Emptying a topic deletes its records and keeps the topic."""

import pytest

from raylog.client.cluster import Cluster
from raylog.client.offsets import begin_and_end
from raylog.client.topics import empty_topic
from raylog.model.errors import InvalidError
from tests.harness.cluster import PATIENCE_S
from tests.harness.load import until
from tests.harness.standby import OFTEN, ends


@pytest.fixture
def kafka(shared_cluster):
    return Cluster(bootstrap=shared_cluster.bootstrap, timeout_s=PATIENCE_S, properties={})


def fill(kafka, topic, partitions):
    producer = kafka.producer({"enable.idempotence": True})
    for partition in partitions:
        producer.produce(topic, key=b"k", value=b"v", partition=partition)
    assert producer.flush(PATIENCE_S) == 0


@pytest.mark.parametrize("policy", ["delete", pytest.param("compact,delete", marks=pytest.mark.long)])
def test_every_partition_starts_at_its_end(kafka, new_topic, policy):
    topic = new_topic(3, **{"cleanup.policy": policy})
    fill(kafka, topic, [0, 0, 0, 2])
    assert empty_topic(kafka, topic) == {0: 3, 1: 0, 2: 1}
    fill(kafka, topic, [0])
    assert list(begin_and_end(kafka, [(topic, number) for number in range(3)]).values()) == [(3, 4), (0, 0), (1, 1)]


@pytest.mark.long
def test_a_compacted_or_missing_topic_is_refused_with_the_remedy(kafka, new_topic):
    topic = new_topic(2, **{"cleanup.policy": "compact"})
    fill(kafka, topic, [0])
    with pytest.raises(InvalidError, match=r"cannot be emptied, because it is compacted: set its cleanup\.policy"):
        empty_topic(kafka, topic)
    assert begin_and_end(kafka, [(topic, 0)]) == {(topic, 0): (0, 1)}
    with pytest.raises(InvalidError, match="There is no topic 'nowhere'"):
        empty_topic(kafka, "nowhere")


@pytest.mark.long
def test_a_standby_cluster_refers_to_its_primary(make_cluster, make_topic, tmp_path):
    primary = make_cluster(default_wal="object")
    topic = make_topic(primary)()
    standby = make_cluster(tmp_path / "standby", follow=primary.store_url, limits=OFTEN, seed=2)
    until(lambda: topic in ends(standby), "the standby has the topic")
    with pytest.raises(InvalidError, match="because this cluster is a read-only standby"):
        empty_topic(Cluster(bootstrap=standby.bootstrap, timeout_s=PATIENCE_S), topic)
