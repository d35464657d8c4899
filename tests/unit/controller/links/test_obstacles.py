"""The obstacles that are reported for a promotion."""

from uuid import UUID

import pytest

from raylog.controller.links.report import obstacles
from raylog.model.ids import TopicPartition
from raylog.model.links import Copied, LinkedGroup

NOW_MS = 1_000_000


def told(*reports, is_in_source=True, transactional_ids=None, groups=()):
    """Return the obstacles. Each report overrides fields of a fully copied partition, or is None if it is missing."""
    copied = Copied(TopicPartition(UUID(int=1), 0), 10, source_end_offset=10)
    return obstacles(
        [None if report is None else copied._replace(**report) for report in reports],
        now_ms=NOW_MS,
        quiet_ms=30_000,
        transactional_ids=transactional_ids or {},
        is_in_source=is_in_source,
        groups=groups,
    )


def test_a_complete_copy_without_recent_direct_writes_has_no_obstacles():
    assert told({}, {"behind_ms": 50}, {"outside_ms": NOW_MS - 30_000, "outside_producers": (1,)}) == []


@pytest.mark.parametrize(
    ("reports", "said"),
    [
        ([{}, None], "have not measured the lag"),
        (
            [{"behind_ms": 9_000, "source_end_offset": 15}, {"source_end_offset": 12}],
            "7 records are still to be copied",
        ),
        ([{"fault": "The source is away."}, {"fault": "The source is away."}, None], "The source is away."),
        ([{"outside_ms": NOW_MS - 4_000}], "Producers without an id wrote directly to the source 4 s ago"),
        (
            [{"outside_ms": NOW_MS, "outside_producers": (7, 8)}],
            "Producers 'pay', 8 wrote directly to the source 0 s ago",
        ),
        ([{"outside_ms": NOW_MS, "outside_producers": tuple(range(20, 29))}], "23, 24 and 4 others wrote"),
    ],
)
def test_each_obstacle_is_one_sentence(reports, said):
    [sentence] = told(*reports, transactional_ids={7: "pay"})
    assert said in sentence
    assert sentence.endswith(".")


def test_a_topic_that_was_deleted_from_the_source_requires_a_decision():
    assert "delete it here as well, or keep it with --force" in told({}, is_in_source=False)[0]


def test_consumers_that_still_read_from_the_source_are_named():
    group = LinkedGroup("billing", "legacy", outsiders=("app (10.0.0.1)", "app (10.0.0.1)"))
    [sentence] = told({}, groups=[group])
    assert "Group 'billing' has consumers" in sentence
    assert "connect app (10.0.0.1) to this cluster." in sentence
