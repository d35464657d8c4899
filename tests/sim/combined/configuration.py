"""The options and the configuration file of one cluster. Each cluster of a run draws its own."""

import math
from dataclasses import dataclass, replace
from random import Random

from raylog.model.limits import Limits
from raylog.model.limits.controller import BalanceLimits
from raylog.model.limits.links import LinkLimits
from tests.sim.combined.features import Feature, Features
from tests.sim.combined.lineage import Topic
from tests.sim.shape import (
    HELD_BYTES,
    SPILLING_BYTES,
    SWITCHING_PRICES,
    Shape,
    limits,
    with_drawn_memory,
    with_prompt_erasure,
    with_tiny_pages,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicDefaults:
    """What a configuration file sets for the topics that do not override it."""

    retention_s: float | None = None
    """None leaves the built-in seven days, which no run reaches."""
    is_compacted: bool = False

    @classmethod
    def drawn(cls, features: Features, rng: Random) -> TopicDefaults:
        if Feature.TOPIC_DEFAULTS not in features:
            return cls()
        return cls(retention_s=rng.choice((None, math.inf, math.inf, 5, 5, 20)), is_compacted=rng.random() < 0.3)

    @property
    def broker_configs(self) -> dict[str, str]:
        configs = {} if self.retention_s is None else {"log.retention.ms": _retention_ms(self.retention_s)}
        if self.retention_s not in (None, math.inf):
            configs["log.roll.ms"] = "1500"  # in one segment, no record would expire while the producers write
        if self.is_compacted:
            configs["log.cleanup.policy"] = "compact"
            configs |= {"log.roll.ms": "1500", "log.cleaner.min.cleanable.ratio": "0.1"}
        return configs

    def overrides(self, topic: Topic) -> dict[str, str]:
        """Return only the settings that ``topic`` cannot inherit."""
        if topic.is_compacted:
            compacted = {"cleanup.policy": "compact", "segment.ms": "1500", "min.cleanable.dirty.ratio": "0.1"}
            return {} if self.is_compacted else compacted
        configs = {"cleanup.policy": "delete"} if self.is_compacted else {}
        if topic.retention_s != (self.retention_s or math.inf):
            configs["retention.ms"] = _retention_ms(topic.retention_s)
            if topic.retention_s < math.inf:
                configs["segment.ms"] = "1500"
        return configs


@dataclass(frozen=True, slots=True, kw_only=True)
class Configuration:
    shape: Shape
    defaults: TopicDefaults

    def __str__(self) -> str:
        shape = self.shape
        zones = f"zones of {shape.nodes_per_zone}, path {shape.produce_path}" if shape.has_zones else "no zones"
        return f"{shape.gateways} nodes; {zones}; WALs {' '.join(shape.wal_classes)}; {self.defaults.broker_configs}"

    @classmethod
    def drawn(cls, features: Features, rng: Random, original: Configuration | None = None) -> Configuration:
        """A branch or a backup keeps the WAL classes of its ``original``, which its topics use."""
        defaults = original.defaults if original and rng.random() < 0.3 else TopicDefaults.drawn(features, rng)
        wal_classes = original.shape.wal_classes if original else _wal_classes(features, rng)
        shape = _shape(features, wal_classes, defaults, rng)
        if Feature.PAGES in features:
            often = replace(shape.limits, compaction=replace(shape.limits.compaction, interval_s=2.0))
            shape = replace(shape, limits=with_tiny_pages(often, rng))
        if Feature.ERASURE in features:
            shape = replace(shape, limits=with_prompt_erasure(shape.limits, rng))
        return cls(shape=shape, defaults=defaults)


def common_limits(features: Features) -> Limits:
    """Return the limits of the operator's commands. Those of each cluster differ only in sizes and intervals."""
    return _limits(features, checkpoint_slots=10, compaction_interval_s=2.0, unflushed_bytes_max=HELD_BYTES)


def _retention_ms(seconds: float) -> str:
    return "-1" if seconds == math.inf else f"{1000 * seconds:.0f}"


def _wal_classes(features: Features, rng: Random) -> tuple[str, ...]:
    classes = rng.sample(("file", "object", "zones"), 2 if Feature.CLASS_CHANGES in features else rng.randint(1, 2))
    if Feature.BUCKET_PATH in features and "object" not in classes:
        classes[0] = "object"
    if Feature.LOST_WALS in features and (classes[-1] == "object" or rng.random() < 0.6):
        # Coordinators use the first class, and can then survive the loss of the second.
        first = "object" if "object" in classes else classes[0]
        return first, rng.choice([each for each in ("file", "file", "zones") if each != first])
    return tuple(classes)


def _shape(features: Features, wal_classes: tuple[str, ...], defaults: TopicDefaults, rng: Random) -> Shape:
    has_zones = Feature.BUCKET_PATH in features and rng.random() < 0.85
    nodes_per_zone = rng.choice((1, 1, 2)) if has_zones else 1
    is_tiny = Feature.TINY_LIMITS in features and rng.random() < 0.7
    drawn_limits = _limits(
        features,
        checkpoint_slots=rng.choice((3, 10, 30)),
        compaction_interval_s=2.0 if Feature.CLEANING in features else rng.choice((2.0, 600.0)),
        unflushed_bytes_max=SPILLING_BYTES if is_tiny else HELD_BYTES,
    )
    return Shape(
        gateways=2 * nodes_per_zone if has_zones else rng.choice((1, 1, 2)),
        nodes_per_zone=nodes_per_zone,
        produce_path=rng.choice(("auto", "bucket")) if has_zones else "auto",
        has_append_times=has_zones and rng.random() < 0.5,
        leaders_per_class=2 if Feature.MOVES in features else 1,
        wal_classes=wal_classes,
        is_wal_shared=rng.random() < 0.5,
        clocks_agree=features.clocks_agree,
        leaders_rest=True,
        has_zones=has_zones,
        changes_wals=Feature.CLASS_CHANGES in features,
        broker_configs=Shape().broker_configs
        | (SWITCHING_PRICES if has_zones else {})
        | defaults.broker_configs
        | {
            "offsets.topic.num.partitions": rng.choice(("1", "1", "2")),
            "transaction.state.log.num.partitions": "1",
            "log.retention.check.interval.ms": "2000",
            "raylog.leader.idle.ms": "2000" if Feature.IDLE_LEADERS in features else "0",
        },
        limits=with_drawn_memory(drawn_limits, rng) if is_tiny else drawn_limits,
        delay_s_max=rng.choice((1.0, 5.0, 12.0)),
        request_fault_interval_s=rng.choice((math.inf, 2.0, 0.5)),
    )


def _limits(
    features: Features, *, checkpoint_slots: int, compaction_interval_s: float, unflushed_bytes_max: int
) -> Limits:
    base = limits(
        checkpoint_slots=checkpoint_slots,
        trim_grace_s=features.grace_s,
        garbage_interval_s=6.0,
        unflushed_bytes_max=unflushed_bytes_max,
    )
    return replace(
        base,
        compaction=replace(base.compaction, interval_s=compaction_interval_s),
        controller=replace(base.controller, leader_poll_s_max=2.0, leader_silence_s_max=4.0, offer_s_max=0.3),
        store=replace(base.store, hedge_s_min=0.1),  # hedging every PUT would triple the requests
        log=replace(base.log, hedge_s=0.1),
        balance=BalanceLimits(report_s=1.0 if Feature.IDLE_LEADERS in features else 10.0),
        links=LinkLimits(answer_s_max=5.0, report_s=1.0, look_s=2.0, quiet_s=2.0),
    )
