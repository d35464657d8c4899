"""Checks the WAL in several buckets, in every interleaving of its steps."""

import pytest

from tests.models.explore import explore
from tests.models.zone_wal import ZoneWalModel

pytestmark = pytest.mark.long

long = pytest.mark.long


@pytest.mark.parametrize(
    ("appends", "options"),
    [
        ((2, 0), {}),
        ((0, 1, 0), {}),
        ((1, 0), {"flushes": True}),
        ((1, 0), {"loses_answers": True}),
    ],
)
def test_acknowledged_entries_are_never_lost(appends, options):
    found = explore(ZoneWalModel(appends, **options))
    assert found.broken_rule is None, found


@pytest.mark.parametrize(
    ("guard", "appends"),
    [
        ("majority", (2, 0)),
        ("window", (2, 0)),
        ("first", (0, 1, 0)),
        pytest.param("cuts", (1, 0, 0), marks=long),
        pytest.param("carried", (1, 0, 0), marks=long),
    ],
)
def test_each_guard_is_needed(guard, appends):
    assert explore(ZoneWalModel(appends, without=guard)).broken_rule
