"""Which failures count as an outage. ``tests/containers/test_alerts.py`` has whole clusters."""

import math
from datetime import timedelta
from types import SimpleNamespace

import pytest

from raylog.gateway.clients.request_watch import RequestWatch
from raylog.gateway.clients.response_queue import PendingResponse, ResponseQueue
from raylog.gateway.handlers import served_apis
from raylog.gateway.outages import Outages
from raylog.model.runtime.clock import SystemClock
from raylog.protocol.fetch_codec import RawFetch
from raylog.protocol.messages import request_of
from raylog.protocol.wire import request_head


@pytest.mark.parametrize(
    ("succeeding", "again_s", "is_outage"), [("b", 19, False), ("b", 20, True), ("a", 20, False), ("b", 91, False)]
)
def test_an_outage_is_a_subjects_repeated_failure(succeeding, again_s, is_outage):
    outages = Outages()
    outages.failed("a", 0)
    outages.succeeded(succeeding)
    assert not outages.poll(again_s)
    outages.failed("a", again_s)
    assert outages.poll(again_s) == is_outage
    assert not outages.poll(again_s + 1)


def test_an_outage_of_very_many_partitions_is_found_in_bounded_memory():
    outages = Outages()
    for now_s in (0, 30):
        for partition in range(10_000):
            outages.failed(partition, now_s)
    assert outages.poll(30)
    assert len(outages.failing) < 5000


FETCH = RawFetch(60_000, 1, 1, read_committed=False)
SHARE_FETCH = request_of(
    78,
    1,
    group_id="g",
    member_id="m",
    share_session_epoch=0,
    max_wait=timedelta(seconds=60),
    min_bytes=1,
    max_records=1,
    batch_size=1,
    topics=(),
    forgotten_topics_data=(),
)


@pytest.mark.parametrize(
    ("key", "asked", "state", "now_s", "is_outage"),
    [
        (1, FETCH, {}, 79, False),
        (1, FETCH, {}, 80, True),
        (78, SHARE_FETCH, {}, 79, False),
        (78, SHARE_FETCH, {}, 80, True),
        pytest.param(1, FETCH, {"responded_s": 60.0}, 120, False, id="pipelined"),
        pytest.param(1, FETCH, {"unblocked_s": math.inf}, 300, False, id="unread responses"),
        pytest.param(11, SimpleNamespace(group_id="g"), {}, 300, False, id="rebalance"),
    ],
)
def test_a_request_is_overdue_only_by_the_time_that_the_cluster_takes(key, asked, state, now_s, is_outage):
    outages, queue = Outages(), ResponseQueue()
    watch = RequestWatch({key: outages}, queue, SystemClock())
    for name, value in state.items():
        setattr(watch, name, value)
    pending = PendingResponse(served_apis()[key], request_head(bytes(10)), 1, 0.0)
    pending.request = asked
    queue.add(pending)
    watch.check_oldest("host", now_s, has_left=False)
    assert outages.poll(now_s) == is_outage
