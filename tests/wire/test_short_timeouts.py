"""A zero or very short request timeout does not fail a request that only waits for Raylog's own storage."""

import json

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from raylog.protocol import timeouts
from tests.harness.cluster import PATIENCE_S, running
from tests.kafka_answers.timeouts import AMPLE_TIMEOUT_MS, TIMEOUT_ANSWERS, TIMEOUTS_MS, outcomes

from .test_confluent import produce

pytestmark = pytest.mark.long

CONTROLLER_APIS = {"CreateTopics", "CreatePartitions", "DeleteTopics", "ElectLeaders", "AlterPartitionReassignments"}
"""With no time left, Kafka's KRaft controller times these out. Raylog carries them out."""


@pytest.fixture(scope="module", params=["file", "object"])
def cluster(request, tmp_path_factory):
    with running(tmp_path_factory.mktemp("cluster"), default_wal=request.param) as cluster:
        yield cluster


def kafka_outcomes(timeout_ms):
    return {name: codes[str(timeout_ms)] for name, codes in json.loads(TIMEOUT_ANSWERS.read_text()).items()}


@pytest.mark.parametrize("timeout_ms", TIMEOUTS_MS)
def test_requests_succeed_as_they_do_in_kafka_with_an_ample_timeout(cluster, timeout_ms, monkeypatch):
    # The gateway extends 1 ms to this minimum, which a write on a busy machine could exceed.
    assert timeouts.TIMEOUT_MS_MIN >= AMPLE_TIMEOUT_MS
    monkeypatch.setattr(timeouts, "TIMEOUT_MS_MIN", timeouts.DEFAULT_TIMEOUT_MS)
    found = outcomes(cluster.bootstrap, timeout_ms)
    assert found == kafka_outcomes(AMPLE_TIMEOUT_MS)
    if timeout_ms <= 0:
        assert {name for name, codes in kafka_outcomes(timeout_ms).items() if codes != found[name]} == CONTROLLER_APIS


def test_librdkafka_deletes_records_with_an_operation_timeout_of_zero(cluster):
    produce(cluster, "trimmed", [b"old", b"new"])
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    (deleted,) = admin.delete_records([TopicPartition("trimmed", 0, 1)], operation_timeout=0).values()
    assert deleted.result(PATIENCE_S).low_watermark == 1
