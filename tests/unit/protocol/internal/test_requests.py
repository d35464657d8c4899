"""A request that only resembles a convention is not mistaken for it."""

from dataclasses import replace

import pytest

from raylog.model.errors import InvalidError
from raylog.protocol.internal.coordination import ClientContext, pack_topic_ids
from raylog.protocol.internal.requests import CoordinatorRequest, Verification, read_leader_request
from raylog.protocol.internal.versions import INTERNAL_VERSIONS, JOIN_IN_SOURCE
from raylog.protocol.kafka import transactions
from raylog.protocol.kafka.groups import ListGroupsRequest
from raylog.protocol.kafka.transactions import DescribeTransactionsRequest, InitProducerIdRequest
from raylog.protocol.values import ms
from raylog.protocol.wire import encode_request, request_head

FROM_LEADER = ClientContext(client_id="", host="", api_version=5, partition_count=50)
CLIENT = replace(FROM_LEADER, client_id="app/1", host="192.0.2.7")
LIST_GROUPS = ListGroupsRequest(states_filter=(), types_filter=())
TOPIC = transactions.AddPartitionsToTxnTopic(name="orders", partitions=(2,))
VERIFY = transactions.AddPartitionsToTxnRequest(
    transactions=(
        transactions.AddPartitionsToTxnTransaction(
            transactional_id="t", verify_only=True, topics=(TOPIC,), producer_id=1000, producer_epoch=3
        ),
    )
)


def to_coordinator(body, client=CLIENT, version=None):
    version = version or INTERNAL_VERSIONS[body.__api_key__]
    return encode_request(body, correlation_id=7, client_id=client.packed(), version=version)


def received(buffers):
    frame = b"".join(buffers)[4:]
    return read_leader_request(frame, request_head(frame))


def test_a_clients_own_id_does_not_make_its_request_a_verification():
    client_id = pack_topic_ids(["app"])
    assert type(received(to_coordinator(VERIFY, replace(FROM_LEADER, client_id=client_id)))) is Verification
    assert type(received(to_coordinator(VERIFY, replace(CLIENT, client_id=client_id)))) is CoordinatorRequest


@pytest.mark.parametrize(("waited_ms", "window_ms"), [(0, 0), (-1, 5), (6, 5)])
def test_an_impossible_wait_is_no_report(waited_ms, window_ms):
    body = DescribeTransactionsRequest(transactional_ids=("t",), waited_ms=waited_ms, window_ms=window_ms)
    assert type(received(to_coordinator(body))) is CoordinatorRequest


def test_a_coordinator_request_needs_a_client_context():
    with pytest.raises(InvalidError, match="no client context"):
        received(encode_request(LIST_GROUPS, correlation_id=1, client_id="app"))


@pytest.mark.parametrize("text", ["", "7", '["old", 7, false]', '["old", ["orders"], false]'])
def test_a_join_needs_a_partition_or_group(text):
    body = InitProducerIdRequest(transactional_id="t", transaction_timeout=ms(0))
    with pytest.raises(InvalidError, match="names no partition or group"):
        received(to_coordinator(body, replace(FROM_LEADER, client_id=text), JOIN_IN_SOURCE))
