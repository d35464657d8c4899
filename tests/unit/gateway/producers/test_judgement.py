"""Telling producers that are limited by their own settings from those that only appear to be."""

from dataclasses import replace

import pytest

from raylog.gateway.producers.watch import is_limited_by_settings
from tests.unit.gateway.producers.applications import Application

_MIB = 1 << 20
_VOLUME = {"slot_s": 0.0, "put_s": 0.01}
_SLOWED = {
    "as much as it can, one partition": Application(),
    "as much as it can, twelve partitions": Application(partitions=12),
    "with large batches": Application(partitions=12, batch_bytes=_MIB),
    "more records than it gets rid of": Application(records_per_s=1500),
    "on a volume that is slow": Application(**_VOLUME),
    "one request after the other": Application(under_way_max=1),
    "one record after the other": Application(under_way_max=1, batch_bytes=1000),
}
_NOT_SLOWED = {
    **{
        f"{rate} records/s, {'steady' if is_steady else 'at random'}": Application(
            records_per_s=rate, is_steady=is_steady
        )
        for rate in (1, 2, 5, 10, 20, 30, 40, 100, 400, 600)
        for is_steady in (True, False)
    },
    "many partitions with a little each": Application(records_per_s=400, partitions=50),
    "as many under way as it likes": Application(records_per_s=1500, under_way_max=10_000),
    "far away, with a fast volume": Application(slot_s=0.0, put_s=0.001, way_s=0.02),
}


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("kind", _SLOWED)
def test_a_client_that_always_waits_with_full_batches_is_slowed_by_its_settings(kind: str, seed: int) -> None:
    assert is_limited_by_settings(_SLOWED[kind].window(seed))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("kind", _NOT_SLOWED)
def test_a_client_with_little_to_send_is_not_limited_by_its_settings(kind: str, seed: int) -> None:
    assert not is_limited_by_settings(_NOT_SLOWED[kind].window(seed))


def test_a_client_paused_by_the_gateway_is_not_limited_by_its_settings() -> None:
    assert not is_limited_by_settings(replace(Application().window(0), was_held=True))


def test_a_clients_reported_queue_time_overrides_the_estimate() -> None:
    looks_slow, looks_fast = Application().window(0), Application(records_per_s=600).window(0)
    assert not is_limited_by_settings(looks_slow, queue_s=0.01)
    assert is_limited_by_settings(looks_fast, queue_s=3.0)
