"""The values of topic settings that seeds draw."""

from random import Random

from raylog.model.settings.config_key import ConfigType
from raylog.model.settings.topic_config import TOPIC_CONFIGS

INT_MAX = 2**31 - 1
LONG_MAX = 2**63 - 1
HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
BATCH_BYTES_MAX = 1000

KEEP_EVERYTHING = {"retention.ms": "-1", "retention.bytes": "-1", "min.compaction.lag.ms": str(LONG_MAX)}
SEGMENT_PER_BATCH = {"segment.index.bytes": "12", "index.interval.bytes": str(INT_MAX), "segment.ms": "1"}
"""Kafka's time index is then always full, so that each batch starts a segment. Raylog has no such index, and needs the
short ``segment.ms`` from the first append on, or it would keep a backfill's batches together."""

_CODECS = ("producer", "uncompressed", "gzip", "snappy", "lz4", "zstd")
_EFFECTIVE = {
    "cleanup.policy": ("delete", "compact", "compact", "compact,delete", ""),
    "max.message.bytes": (BATCH_BYTES_MAX, BATCH_BYTES_MAX, INT_MAX),
    "message.timestamp.type": ("CreateTime", "LogAppendTime"),
    "message.timestamp.before.max.ms": (59_000, HOUR_MS, DAY_MS, LONG_MAX - 1, LONG_MAX),
    "message.timestamp.after.max.ms": (0, DAY_MS, LONG_MAX - 1, LONG_MAX),
    "compression.type": _CODECS,
    "compression.gzip.level": (-1, 1, 9),
    "compression.lz4.level": (1, 17),
    "compression.zstd.level": (-131072, 0, 1),
    "segment.ms": (1, LONG_MAX),
    "segment.bytes": (1 << 20, INT_MAX),
}
"""The limits on size and age are not 0, because Kafka would then reject its own transaction markers."""
_BOUNDS = (-LONG_MAX - 1, -INT_MAX - 1, -131072, -2, 0, 4, 9, 17, 22, 1 << 20, INT_MAX - 8, INT_MAX, LONG_MAX)
_NUMBERS = (*(bound + step for bound in _BOUNDS for step in (-1, 0, 1)), " 5 ", "+5", "05", "1.0", "1e3", "1_0", "0x10")
_BY_TYPE = {
    ConfigType.INT: _NUMBERS,
    ConfigType.LONG: _NUMBERS,
    ConfigType.DOUBLE: (-0.01, 0, 1, 1.01, ".5", "1e-1", "1e-9", "Infinity", "inf", "0,5"),
    ConfigType.BOOLEAN: ("true", "false", "TRUE", " False ", "1", "yes"),
    ConfigType.STRING: (*_CODECS, "none", "GZIP", " lz4 ", "CreateTime", "LogAppendTime", "createtime"),
    ConfigType.LIST: ("compact", "delete , compact", "delete,delete", "delete,", "Delete", "*", "0:1,1:2", "0:1,*"),
}


def effective_settings(rng: Random) -> dict[str, str]:
    """Draw valid values for settings that affect writes, and remove no records."""
    return {name: str(rng.choice(_EFFECTIVE[name])) for name in rng.sample(list(_EFFECTIVE), rng.randint(1, 3))}


def boundary_settings() -> list[tuple[str, str]]:
    """Return each of Kafka's settings with each value that is at or beside some bound of its type, or is malformed."""
    return [
        (name, str(value))
        for name, key in TOPIC_CONFIGS.items()
        if not name.startswith("raylog.")
        for value in (*_BY_TYPE[key.type], "")
    ]
