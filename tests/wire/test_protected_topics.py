"""A response says why the audit log and the schema registry's topic cannot be changed."""

import pytest

from raylog.client.cluster import Cluster
from raylog.client.connection import ask_all
from raylog.client.topics import empty_topic
from raylog.model.audit import AUDIT_TOPIC
from raylog.model.errors import InvalidError
from raylog.model.schemas_topic import SCHEMAS_TOPIC
from raylog.protocol.wire import request_schema
from tests.harness.cluster import PATIENCE_S, running
from tests.harness.load import until

from .test_audit import ENABLED, build, config, routes


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with running(tmp_path_factory.mktemp("protected"), has_schema_registry=True, broker_configs=ENABLED) as cluster:
        until(lambda: AUDIT_TOPIC in routes(cluster).table.topics, "the audit log's topic")
        yield Cluster(bootstrap=cluster.bootstrap, timeout_s=PATIENCE_S)


@pytest.mark.parametrize(
    ("topic", "reason"), [(SCHEMAS_TOPIC, "The schema registry protects the topic"), (AUDIT_TOPIC, "is protected")]
)
def test_the_error_message_names_the_protection(client, topic, reason):
    for key, version, values in [
        (0, 9, {"acks": 1, "topic_data": [{"name": topic, "partition_data": [{}]}]}),
        (20, 6, {"topics": [{"name": topic}]}),
        (37, 3, {"topics": [{"name": topic, "count": 2}]}),
        (44, 1, config(2, topic, "retention.ms", "1")),
    ]:
        (response,) = ask_all(client, client.bootstrap, [build(request_schema(key, version), values)])
        assert reason in repr(response), key


@pytest.mark.long
def test_the_audit_log_cannot_be_emptied(client):
    with pytest.raises(InvalidError, match="cannot be emptied, because it is internal and protected"):
        empty_topic(client, AUDIT_TOPIC)
