"""A listing is complete or has a retriable error, even if coordinators have moved since the gateway routed it."""

from contextlib import closing

import pytest
from confluent_kafka import Producer
from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.model.routing import GroupsTopic, TransactionsTopic
from tests.harness.cluster import PATIENCE_S, running
from tests.harness.group_connection import Connection, await_coordinators
from tests.harness.load import until

pytestmark = pytest.mark.long

LIST_GROUPS, LIST_TRANSACTIONS = 16, 66


def test_a_listing_with_outdated_routes_has_a_retriable_error(tmp_path, monkeypatch):
    with running(tmp_path, leaders_per_class=2) as cluster, closing(Connection(cluster.bootstrap)) as connection:

        def errors():
            groups = connection.ask(LIST_GROUPS, 0, "ListGroups")
            ids = connection.ask(LIST_TRANSACTIONS, 0, "ListTransactions", state_filters=(), producer_id_filters=())
            return {groups.error_code, ids.error_code}

        await_coordinators(connection)
        Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "listed"}).init_transactions(PATIENCE_S)
        outdated = cluster.gateway(0)._leaders.routes.table
        for topic in (GroupsTopic, TransactionsTopic):
            first, *others = (partition.leader_id for partition in outdated.topics[topic].partitions)
            cluster.move({(topic, 0): next(leader for leader in others if leader != first)})
        until(lambda: errors() == {ErrorCode.none}, "the coordinators have loaded")

        monkeypatch.setattr(RequestContext, "table", outdated)
        assert errors() == {ErrorCode.coordinator_load_in_progress}
