"""How often a producer is redirected and held."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raylog.gateway.redirects.libraries import Means
from raylog.gateway.redirects.producers import ProducerTracker

BATCH = SimpleNamespace(index=0, partition_key=lambda: ("events", 0))


class Placement:
    def __init__(self, broker):
        self.broker, self.lookups, self.changed = broker, 0, {}
        self.routes = SimpleNamespace(table=SimpleNamespace(version=1))

    def change(self, changed):
        self.changed = changed
        self.routes.table.version += 1

    def settled_version(self):
        return 1

    def changed_since(self, version):
        return self.changed

    def has_stayed(self, *_):
        return False

    def is_recent(self, now_s):
        return True

    def other_broker(self, name, number, zone, is_pinned):
        self.lookups += 1
        return self.broker


def redirects_s(tracker, times_s):
    return [now_s for now_s in times_s if tracker.note_batch("events", BATCH, now_s)]


@pytest.mark.parametrize("means", Means)
def test_a_producer_that_stays_is_redirected_ever_less_often(means):
    tracker = ProducerTracker(placement := Placement(None), lambda: None, means, None)
    assert not redirects_s(tracker, range(-100, 0))
    placement.change({"events": {1}, "others": {0}})
    tracker.follow_routes(0)
    assert placement.lookups == 1, "neither batches nor unrelated changes cost a lookup"
    placement.broker = "other"
    placement.change({"events": {0}})
    tracker.follow_routes(0)
    assert redirects_s(tracker, range(1200)) == [1, 3, 7, 15, 31, 63, 127, 255, 511, 811, 1111]


def test_a_change_costs_one_lookup_and_the_end_of_an_outage_another():
    tracker = ProducerTracker(placement := Placement(None), lambda: None, None, None)
    tracker.note_batch("events", BATCH, 0)
    placement.change({"events": {0}})
    assert [tracker.follow_routes(0, after_outage=flag) for flag in (False, False, True)] == [1, 0, 1]


@pytest.mark.parametrize("means", [Means.CLOSE, Means.HINT])
def test_a_producer_that_returns_on_a_new_connection_is_served(means):
    assert not redirects_s(ProducerTracker(Placement("other"), lambda: None, means, None), range(1000))


def test_producers_that_alternate_under_one_name_are_held_again_only_once():
    tracker = ProducerTracker(Placement(None), lambda: None, None, order := Mock(is_request_outdated=lambda: False))
    for now_s in range(5):
        tracker.note_batch("events", BATCH, now_s)
        tracker.note_drained("events", 0)
    assert order.hold.call_count == 2
