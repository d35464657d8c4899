"""The topic overrides that protect the records in a copy of a cluster."""

import pytest

from raylog.controller.admin.inherited_retention import protective_overrides
from raylog.model.settings.topic_config import validate

COMPACT = {"cleanup.policy": "compact"}
LAG = {"log.cleaner.min.compaction.lag.ms": "9"}


@pytest.mark.parametrize(
    ("overrides", "original", "own", "added"),
    [
        ({}, {"log.retention.hours": "2"}, {"log.retention.ms": "5"}, {"retention.ms": "7200000"}),
        ({}, {}, {"log.retention.bytes": "5"}, {"retention.bytes": "-1"}),
        ({}, {}, {"log.retention.ms": "-1"}, {}),
        ({"retention.ms": "5"}, {"log.retention.ms": "-1"}, {}, {}),
        ({}, {"log.cleanup.policy": "compact"}, {}, COMPACT),
        ({}, {}, {"log.cleanup.policy": "compact,delete"}, {"cleanup.policy": "delete"}),
        (COMPACT, {}, {"log.cleaner.delete.retention.ms": "5"}, {"delete.retention.ms": "86400000"}),
        (COMPACT, LAG, {}, {"min.compaction.lag.ms": "9"}),
        (COMPACT | {"max.compaction.lag.ms": "5"}, LAG, {}, {"min.compaction.lag.ms": "5"}),
    ],
)
def test_a_default_becomes_an_override_only_if_the_copy_would_delete_more(overrides, original, own, added):
    assert protective_overrides(overrides, original, own) == added
    validate(overrides | added)
