"""The audit of the tests that kill real nodes notices lost, duplicated and reordered records."""

import pytest

from tests.harness.load import assert_once_and_in_order


def audit(*partitions: bytes) -> None:
    log = {(index, at): value for index, values in enumerate(partitions) for at, value in enumerate(values.split())}
    assert_once_and_in_order([b"8", b"9", b"10"], dict(reversed(log.items())))


def test_each_partition_has_its_own_order() -> None:
    audit(b"9 10", b"8")


@pytest.mark.parametrize(
    ("values", "message"),
    [(b"10 9", "follow a later one"), (b"9", "2 records for 3"), (b"9 9 10", "4 records for 3"), (b"9 9", "missing")],
)
def test_damage_is_found(values: bytes, message: str) -> None:
    with pytest.raises(AssertionError, match=message):
        audit(values, b"8")
