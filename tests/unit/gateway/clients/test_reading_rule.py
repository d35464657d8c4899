"""What keeps a client from being read, and that it is read again after it."""

import pytest

from raylog.gateway.clients.gates import ReadingRule
from raylog.gateway.clients.response_queue import PendingResponse, ResponseQueue
from raylog.model.limits.gateway import GatewayLimits

LIMITS = GatewayLimits(connection_requests_max=3, connection_bytes_max=100)


def queue_of(*sizes: int) -> ResponseQueue:
    queue = ResponseQueue()
    for size_bytes in sizes:
        queue.add(PendingResponse(None, None, size_bytes, received_s=0.0))  # type: ignore[arg-type]
    return queue


def allows(rule: ReadingRule, *sizes: int, is_writable: bool = True, is_authenticating: bool = False) -> bool:
    return rule.allows(queue_of(*sizes), is_writable=is_writable, is_authenticating=is_authenticating)


@pytest.mark.parametrize(
    ("sizes", "is_read"), [((), True), ((50, 50), True), ((50, 51), False), ((1, 1, 1), False), ((101,), False)]
)
def test_a_client_with_too_much_in_flight_is_not_read(sizes, is_read):
    assert allows(ReadingRule(LIMITS), *sizes) is is_read


def test_everything_that_holds_a_client_has_to_release_it():
    rule = ReadingRule(LIMITS)
    rule.hold()
    rule.hold()
    rule.release()
    assert not allows(rule)
    rule.release()
    assert allows(rule)


def test_a_client_that_does_not_take_its_answers_is_not_read():
    assert not allows(ReadingRule(LIMITS), is_writable=False)


def test_a_client_that_logs_in_is_read_one_request_at_a_time():
    rule = ReadingRule(LIMITS)
    assert allows(rule, is_authenticating=True)
    assert not allows(rule, 1, is_authenticating=True)


def test_nothing_more_is_read_of_a_connection_that_is_about_to_close():
    rule = ReadingRule(LIMITS)
    rule.is_finishing = True
    assert not allows(rule)


def test_a_drain_reads_a_bounded_amount_beyond_the_limits():
    rule = ReadingRule(LIMITS)
    rule.is_slowed = True
    assert allows(rule, 64 << 20) and not allows(rule, 65 << 20)


def test_responses_that_wait_for_an_earlier_one_count_as_in_flight():
    rule, queue = ReadingRule(LIMITS), queue_of(1, 1)
    queue.at(1).buffers = [bytes(100)]
    queue.note_waiting(queue.at(1))
    assert rule.is_full(queue)
    queue.at(0).buffers = ()
    queue.take_ready()
    assert not rule.is_full(queue)
