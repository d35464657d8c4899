"""The lag metric reads few timestamps for a group that keeps up, and overlooks no partition that is stuck."""

from raylog.coordination.effects import Place
from raylog.coordination.lags import TopicLag
from raylog.leader.maintenance.group_lags import time_queries

PLACES = [Place("events", number) for number in range(1000)]
LAG = TopicLag(group="g", topic="events", records=1000, behind=tuple((place, 10) for place in PLACES))


def test_only_partitions_that_keep_up_are_sampled():
    before = dict.fromkeys(PLACES, range(10)) | {PLACES[900]: range(11)}
    assert [place for place, _ in time_queries(LAG, before)] == [*PLACES[:32], PLACES[900]]


def test_the_first_round_looks_up_every_partition():
    assert [place for place, _ in time_queries(LAG, {})] == PLACES
