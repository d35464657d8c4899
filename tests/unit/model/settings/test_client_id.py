"""The options in a client id."""

import pytest

from raylog.model.settings.client_id import named_zone, requested_brokers


@pytest.mark.parametrize(
    ("client_id", "brokers"),
    [
        ("orders,brokers=12", 12),
        ("brokers=3;orders", 3),
        ("orders,brokers=1", 1),
        ("orders,brokers=12-StreamThread-1-producer", 12),
        ("orders,brokers=5000", 100),
    ],
)
def test_a_client_requests_brokers(client_id, brokers):
    assert requested_brokers(client_id) == brokers


@pytest.mark.parametrize(
    "value", ["", "0", "-3", "many", "12x", "1.5", " 12", "²", pytest.param("9" * 5000, id="huge")]
)
def test_a_malformed_number_of_brokers_is_ignored(value):
    assert requested_brokers(f"orders,brokers={value},zone=west") is None
    assert named_zone(f"orders,brokers={value},zone=west") == "west"


@pytest.mark.parametrize("client_id", ["", "orders", "stockbrokers=12,timezone=west"])
def test_other_text_sets_no_option(client_id):
    assert (named_zone(client_id), requested_brokers(client_id)) == (None, None)


@pytest.mark.parametrize("client_id", ["orders,zone=eu-1b,brokers=12", "orders,brokers=12,zone=eu-1b"])
def test_options_combine_in_any_order(client_id):
    assert (named_zone(client_id), requested_brokers(client_id)) == ("eu-1b", 12)


@pytest.mark.parametrize(
    ("client_id", "zone"),
    [
        ("billing-zone=eu-1b", "eu-1b"),
        ("zone=eu-1b;billing", "eu-1b"),
        ("app,zone=eu-1b-StreamThread-1-producer", "eu-1b"),
        ("app,zone=eu-1b-x-0", "eu-1b-x"),
        ("app,zone=eu-1bc", "eu-1bc"),
        ("timezone=eu-1b", None),
    ],
)
def test_a_zone_may_be_followed_by_a_suffix_that_a_framework_appends(client_id, zone):
    assert named_zone(client_id, {"eu-1b", "eu-1b-x", None}) == zone
