"""Settings by Kafka's names."""

import pytest

from raylog.coordination.settings import GroupSettings, TransactionSettings
from raylog.model.errors import InvalidError


def test_kafkas_defaults() -> None:
    settings = GroupSettings.from_broker_configs({"log.retention.hours": "1"})
    assert settings == GroupSettings()
    assert (settings.session_timeout_ms_min, settings.session_timeout_ms_max) == (6_000, 1_800_000)
    assert settings.initial_rebalance_delay_ms == 3_000


def test_settings_are_taken_over_in_their_units() -> None:
    settings = GroupSettings.from_broker_configs(
        {"offsets.retention.minutes": "2", "group.max.size": "5", "group.initial.rebalance.delay.ms": "0"}
    )
    assert settings.offsets_retention_ms == 120_000
    assert (settings.group_size_max, settings.initial_rebalance_delay_ms) == (5, 0)


def test_a_number_below_0_is_as_little_as_there_is() -> None:
    assert GroupSettings.from_broker_configs({"group.initial.rebalance.delay.ms": "-5"}).initial_rebalance_delay_ms == 0


@pytest.mark.parametrize("text", ["many", "1.5", ""])
def test_what_is_no_number_is_refused_in_one_sentence(text: str) -> None:
    with pytest.raises(InvalidError, match=r"group\.max\.size.*\.$"):
        GroupSettings.from_broker_configs({"group.max.size": text})


@pytest.mark.parametrize(("expiration_s", "interval_s"), [(1, 1), (600, 60), (604_800, 3600)])
def test_transactional_ids_are_checked_about_as_soon_as_they_can_expire(expiration_s: int, interval_s: int) -> None:
    settings = TransactionSettings.from_broker_configs({"transactional.id.expiration.ms": str(1000 * expiration_s)})
    assert settings.expiration_check_interval_ms == 1000 * interval_s
