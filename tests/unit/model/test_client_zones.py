"""Zones by address, and the setting that lists them."""

import pytest

from raylog.model.client_zones import ZoneMap, zone_subnets
from raylog.model.errors import InvalidError
from raylog.model.settings import broker_config
from raylog.model.text.hosts import java_host

SUBNETS = ("a=10.0.0.0/8", "b = 10.1.0.0/16", "a=10.1.2.3/32", "c=2001:db8::/32", "b=2001:db8:1::/48", "c=0.0.0.0/1")


@pytest.mark.parametrize(
    ("host", "zone"),
    [
        ("10.2.0.1", "a"),
        ("10.1.2.2", "b"),
        ("10.1.2.3", "a"),
        ("::ffff:10.1.2.2", "b"),
        ("11.0.0.1", "c"),
        ("2001:db8::1", "c"),
        ("2001:db8:1::1", "b"),
        ("::a01:202", None),
        ("192.168.0.1", None),
        ("", None),
    ],
)
def test_the_longest_prefix_wins(host, zone):
    assert ZoneMap(zone_subnets(SUBNETS)).zone_of(java_host(host)) == zone


@pytest.mark.parametrize(
    ("value", "says"),
    [
        ("10.0.0.0/8", "'10.0.0.0/8' must be a zone and a subnet"),
        ("=10.0.0.0/8", "must be a zone and a subnet"),
        ("a=10.0.0.0/33", "must be a zone and a subnet"),
        ("a=10.0.0.1", "must be a zone and a subnet"),
        ("a=10.0.0.0/8,b=10.9.9.9/8", "10.0.0.0/8 is listed for both a and b"),
    ],
)
def test_invalid_subnets_are_rejected(value, says):
    with pytest.raises(InvalidError, match=says):
        broker_config.validate({"raylog.zone.subnets": value})
