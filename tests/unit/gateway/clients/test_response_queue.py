"""Answers leave in the order of their requests, as soon as all before them are there."""

from random import Random

import pytest

from raylog.gateway.clients.response_queue import PendingResponse, ResponseQueue


def request(number: int) -> PendingResponse:
    return PendingResponse(None, None, size_bytes=number + 1, received_s=0.0)  # type: ignore[arg-type]


@pytest.mark.parametrize("seed", range(20))
def test_answers_leave_once_and_in_order_whatever_order_they_come_in(seed):
    rng = Random(seed)
    queue, waiting, sent = ResponseQueue(), [], []
    arrived = 0
    while len(sent) < 50:
        if arrived < 50 and rng.random() < 0.5:
            waiting.append(request(arrived))
            queue.add(waiting[-1])
            arrived += 1
        elif waiting:
            waiting.pop(rng.randrange(len(waiting))).buffers = () if rng.random() < 0.2 else (b"answer",)
            sent += queue.take_ready()
            first_waiting = min((each.size_bytes for each in waiting), default=arrived + 1)
            assert [each.size_bytes for each in sent] == list(range(1, first_waiting))
        assert len(queue) == arrived - len(sent)
        assert queue.size_bytes == sum(range(1, arrived + 1)) - sum(each.size_bytes for each in sent)


def test_what_is_answered_after_the_connection_has_gone_does_not_leave():
    queue, late = ResponseQueue(), request(0)
    queue.add(late)
    queue.clear()
    late.buffers = (b"answer",)
    assert queue.take_ready() == []
    assert (len(queue), queue.size_bytes) == (0, 0)
