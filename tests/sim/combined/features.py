"""The random subset of features that a seed enables."""

from copy import copy
from dataclasses import dataclass
from enum import StrEnum, auto
from random import Random

HISTORY_S = 30
"""How long buckets retain their history if ``Feature.HISTORY`` is enabled."""
_STORE_SKEW_S = 61


class Feature(StrEnum):
    BRANCHES = auto()
    HISTORY = auto()
    RESTORE = auto()
    DETACH = auto()
    FOLLOWERS = auto()
    LINKS = auto()
    BACKUPS = auto()
    CLASS_CHANGES = auto()
    IDLE_LEADERS = auto()
    MOVES = auto()
    CLEANING = auto()
    RETENTION = auto()
    TRANSACTIONS = auto()
    BUCKET_PATH = auto()
    FAULTS = auto()
    MISTAKES = auto()
    STORE_CLOCK = auto()
    GROUPS = auto()
    TOPIC_DEFAULTS = auto()
    TINY_LIMITS = auto()
    INTERRUPTIONS = auto()
    LOST_WALS = auto()
    RECREATION = auto()
    PAGES = auto()
    ERASURE = auto()
    ABANDONED_COMMANDS = auto()


_CHANCES = dict.fromkeys(Feature, 0.5) | {
    Feature.TRANSACTIONS: 0.7,
    Feature.GROUPS: 0.7,
    Feature.BUCKET_PATH: 0.4,
    Feature.STORE_CLOCK: 0.2,
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Features:
    enabled: frozenset[Feature]
    grace_s: float
    """How long the garbage collectors keep objects that are no longer needed."""
    clocks_agree: bool
    store_skew_s: int
    """How far the clock of every bucket is ahead of the machines' clocks."""
    has_high_offsets: bool = False
    """Whether new clusters' first topics start at very high offsets."""

    def __contains__(self, feature: Feature) -> bool:
        return feature in self.enabled

    def __str__(self) -> str:
        return f"{' '.join(sorted(self.enabled))}; grace {self.grace_s} s; store clock {self.store_skew_s:+} s"

    @classmethod
    def drawn(cls, rng: Random, required: frozenset[Feature]) -> Features:
        """Draw a seed's features. If some are ``required``, the others are enabled less often."""
        share = 0.4 if required else 1.0
        first = [
            feature
            for feature in Feature
            if feature not in (Feature.PAGES, Feature.ERASURE, Feature.ABANDONED_COMMANDS)
        ]
        enabled = required | {feature for feature in first if rng.random() < share * _CHANCES[feature]}
        skew_s = rng.choice((-1, -1, 1)) * _STORE_SKEW_S if Feature.STORE_CLOCK in enabled else 0
        grace_s, clocks_agree = rng.choice((12.0, 20.0)), rng.random() < 0.6
        # A feature that is drawn last leaves the rest of a recorded seed as it was.
        enabled |= {Feature.PAGES} if rng.random() < share * _CHANCES[Feature.PAGES] else set()
        # A copy of the generator leaves the following draws as they were.
        enabled |= {Feature.ERASURE} if not required and Random(copy(rng).random()).random() < 0.3 else set()
        if not required and rng.random() < _CHANCES[Feature.ABANDONED_COMMANDS]:
            enabled |= {Feature.ABANDONED_COMMANDS}
        return cls(enabled=enabled, grace_s=grace_s, clocks_agree=clocks_agree, store_skew_s=skew_s)
