"""The prices by which gateways choose a path."""

import math

import pytest

from raylog.costs.prices import load
from raylog.model.settings.broker_config import effective
from raylog.model.settings.zone_prices import ZonePrices, zone_prices


@pytest.mark.parametrize("url", ["s3://b/p", "gs://b", "az://c", "file:///data"])
def test_the_prices_are_those_of_the_price_file(url):
    region = load().region_of(url)
    assert zone_prices(url, effective({})) == ZonePrices(
        between_zones_gib=region.between_zones_gib, writes_1000=region.requests.writes, reads_1000=region.requests.reads
    )


@pytest.mark.parametrize(("url", "mib_s"), [("s3://b", 1.27), ("gs://b", 2.54), ("az://c", math.inf)])
def test_the_break_even_rate_at_four_uploads_a_second(url, mib_s):
    assert 4 * zone_prices(url, effective({})).upload_break_even_bytes / 2**20 == pytest.approx(mib_s, abs=0.01)


def test_broker_settings_override_each_price():
    settings = {
        "raylog.price.between.zones.gib": "0.5",
        "raylog.price.writes.1000": "0",
        "raylog.price.reads.1000": "2",
    }
    assert zone_prices("az://c", effective(settings)) == ZonePrices(between_zones_gib=0.5, writes_1000=0, reads_1000=2)
