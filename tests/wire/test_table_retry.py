"""``raylog topics retry-rejected`` against a cluster."""

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from raylog.cli.main import run
from raylog.registry.http_client import HttpRegistry
from raylog.tables.catalog import open_catalog
from raylog.values.schema_registry import SchemaRegistry
from tests.harness.cluster import PATIENCE_S
from tests.harness.schema_registry import avro, record_type, schema_registry
from tests.wire.test_tables import table, write_round

pytestmark = pytest.mark.long


@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_record_that_the_topic_no_longer_has_is_retried_once_its_schema_exists(
    shared_cluster, new_topic, tmp_path, is_dropped
):
    topic = new_topic(1, raylog_wal="object", raylog_table="iceberg", raylog_table_schema="registry")
    schema, client = record_type(amount="int"), {"bootstrap.servers": shared_cluster.bootstrap}
    producer, admin = Producer(client), AdminClient(client)
    producer.produce(topic, avro(schema, {"amount": 5}, 1))
    assert producer.flush(PATIENCE_S) == 0
    with schema_registry() as schemas, open_catalog(str(tmp_path), {})[0] as catalog:

        def after_a_round():
            assert not write_round(shared_cluster, catalog, topic, registry=SchemaRegistry(HttpRegistry(schemas.url)))
            return [row["amount"] for row in table(catalog, topic)], len(table(catalog, f"{topic}_rejected"))

        assert after_a_round() == ([], 1)
        (deletion,) = admin.delete_records([TopicPartition(topic, 0, 1)]).values()
        deletion.result(PATIENCE_S)
        if is_dropped:
            catalog.drop_table(("shop", topic.replace("-", "_")))
        schemas.add(1, schema)
        assert after_a_round() == ([], 1)
        assert run(["topics", "retry-rejected", topic, "--bootstrap-server", shared_cluster.bootstrap]) == 0
        assert after_a_round() == ([5], 0)
