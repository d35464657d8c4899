"""A request that only resembles a convention is not mistaken for it. tests/golden has the conventions themselves."""

from dataclasses import replace

import pytest

from raylog.model.errors import InvalidError
from raylog.protocol.internal.coordination import pack_topic_ids
from raylog.protocol.internal.reads import FarFetch
from raylog.protocol.internal.requests import CoordinatorRequest, LeaderFetch
from raylog.protocol.internal.versions import FETCH_BY_ID, JOIN_IN_SOURCE
from raylog.protocol.kafka.transactions import DescribeTransactionsRequest, InitProducerIdRequest
from raylog.protocol.values import ms
from raylog.protocol.wire import encode_request
from tests.golden.conventions import CLIENT, FROM_LEADER, LIST_GROUPS, VERIFY, decoded, fetch, to_coordinator
from tests.unit.leader.kit import fetch_request


def received(buffers):
    return decoded(b"".join(buffers)[4:])


def test_a_fetch_of_a_real_topic_is_no_slot_read():
    assert type(received(fetch(fetch_request({0: 0}, version=FETCH_BY_ID), FarFetch.SLOT))) is LeaderFetch


def test_a_clients_own_id_does_not_make_its_request_a_verification():
    client = replace(CLIENT, client_id=pack_topic_ids(["app"]))
    assert type(received(to_coordinator(VERIFY, client))) is CoordinatorRequest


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
