"""The prices that gateways use to decide which is cheaper: sending data directly to another zone, or passing it through
the bucket.

They are the list prices of the bucket's cloud, as in ``raylog/costs/prices.toml``, unless broker settings override
them.
"""

import math
from dataclasses import dataclass
from typing import Final

from raylog.model.settings.broker_config import BrokerConfig

_GETS_PER_UPLOAD: Final = 3
"""One GET for each of two other zones with consumers, and one for object compaction."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ZonePrices:
    """The prices of cross-zone traffic and of bucket requests, in dollars."""

    between_zones_gib: float
    """For a GiB that crosses between zones, both ends together."""
    writes_1000: float
    """For 1,000 PUTs."""
    reads_1000: float
    """For 1,000 GETs."""

    @property
    def is_crossing_free(self) -> bool:
        return self.between_zones_gib == 0

    @property
    def upload_break_even_bytes(self) -> float:
        """The size at which an upload's PUT and GETs cost as much as sending its batches directly to another zone.

        Larger uploads save money. The size is infinite if cross-zone traffic is free.
        """
        if self.is_crossing_free:
            return math.inf
        upload_dollars = (self.writes_1000 + _GETS_PER_UPLOAD * self.reads_1000) / 1000
        return upload_dollars / self.between_zones_gib * 2**30


_AWS: Final = ZonePrices(between_zones_gib=0.02, writes_1000=0.005, reads_1000=0.0004)
_BY_SCHEME: Final = {
    "gs": ZonePrices(between_zones_gib=0.01, writes_1000=0.005, reads_1000=0.0004),
    "az": ZonePrices(between_zones_gib=0.0, writes_1000=0.00625, reads_1000=0.0004),
}


def zone_prices(store_url: str, config: BrokerConfig) -> ZonePrices:
    """Return the prices of cross-zone traffic and bucket requests. Each comes from its ``raylog.price.*`` broker
    setting, or else is the list price of the bucket's cloud. A bucket outside Google Cloud and Azure gets AWS's."""
    listed = _BY_SCHEME.get(store_url.partition(":")[0], _AWS)
    return ZonePrices(
        between_zones_gib=_unless_negative(config.raylog_price_between_zones_gib, listed.between_zones_gib),
        writes_1000=_unless_negative(config.raylog_price_writes_1000, listed.writes_1000),
        reads_1000=_unless_negative(config.raylog_price_reads_1000, listed.reads_1000),
    )


def _unless_negative(configured: float, listed: float) -> float:
    return listed if configured < 0 else configured
