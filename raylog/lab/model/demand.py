"""Turns a scenario's loads into rates, and into the work that each byte causes according to the cost estimate.

A *stream* is the traffic of one load in one partition. Arrays have a column for each stream, and those with two
dimensions a row for each zone of clients. Partitions are numbered through all topics.
"""

import math
from collections.abc import Collection, Sequence
from itertools import accumulate
from typing import Final, NamedTuple, assert_never

import numpy as np
from numpy.typing import NDArray

from raylog.costs.measured import FANOUT, MEDIAN
from raylog.costs.sizing import ARM_ALLOWANCE
from raylog.costs.traffic import readers, updates_hz_max
from raylog.lab.model.scenario import Floats, Ids, Load, Scenario, Topic
from raylog.model.settings.topic_config import effective
from raylog.storage.wals.wal_class import WalClass

TINY: Final = 1e-30
"""Stands in for a divisor of 0."""
_MEMBER_PARTITIONS: Final = 25


def total_by(ids: Ids, values: Floats, size: int) -> Floats:
    """Return the sum of the values for each id below ``size``."""
    return np.asarray(np.bincount(ids.ravel(), values.ravel(), size), float)


class Offer(NamedTuple):
    """What the clients ask for at one time."""

    series: Floats
    """The bytes per second of all loads' series."""
    read_factors: tuple[float, ...]


class Demand:
    def __init__(self, scenario: Scenario) -> None:
        self._scenario = scenario
        self._loads = loads = scenario.loads or (Load(topics=(scenario.topics[0].name,), bytes_s=lambda _: 0.0),)
        counts = [topic.partitions for topic in scenario.topics]
        self.partitions_of = {
            topic.name: range(end - topic.partitions, end)
            for topic, end in zip(scenario.topics, accumulate(counts), strict=True)
        }
        own = [[place for name in load.topics for place in self.partitions_of[name]] for load in loads]
        self._sizes = [len(places) for places in own]
        self.partition: Ids = np.concatenate(own)
        self.load: Ids = np.repeat(np.arange(len(loads)), self._sizes)
        self.topic: Ids = np.repeat(np.arange(len(counts)), counts)[self.partition]
        wals = scenario.wals
        self.wal: Ids = np.array([wals.index(topic.wal) for topic in scenario.topics])[self.topic]
        self.batch_bytes = self._by_load([load.batch_bytes for load in loads])
        self.groups = self._by_load([load.groups for load in loads])
        self.buffer_bytes: Floats = np.array([load.producers * load.buffer_bytes for load in loads], float)
        """For each load."""
        self._number_series()
        self._price_bytes()
        self._client_zones: Collection[str] = ()
        self.place_clients(scenario.zones)

    def _by_load(self, values: Sequence[float]) -> Floats:
        return np.array(values, float)[self.load]

    def _number_series(self) -> None:
        self._spans: list[slice] = []
        series: list[Ids] = []
        shares, first = [], 0
        for load, size in zip(self._loads, self._sizes, strict=True):
            own = np.zeros(size, int) if load.series is None else np.array(load.series)
            series.append(first + own)
            shares.append(1 / np.bincount(own)[own] if load.shares is None else np.array(load.shares, float))
            self._spans.append(slice(first, first := first + np.size(load.bytes_s(0))))
        self._series: Ids = np.concatenate(series)
        self.shares: Floats = np.concatenate(shares)

    def _price_bytes(self) -> None:
        scenario = self._scenario
        configs = [effective(topic.config, scenario.broker) for topic in scenario.topics]
        expiring_ms = scenario.limits.compaction.expiring_s * 1000
        rewritten = ~np.array([one.deletable and 0 <= one.retention_ms <= expiring_ms for one in configs])[self.topic]
        classes = [Topic(name="", partitions=0, wal=wal).wal_class for wal in scenario.wals]
        is_object, zones = np.array([not one.has_own_storage for one in classes])[self.wal], len(scenario.zones)
        may_upload = np.array([zones > 1 and one.produce_path != "leader" for one in configs])
        self.is_uploaded = is_object & may_upload[self.topic]
        """Whether records cross zones through the bucket, without passing through the leader."""
        zone_feeds = self._by_load([readers(load.groups / zones, scenario.gateways_per_node) for load in self._loads])
        by_owners = np.minimum(self.groups, zones) * (1 - 1 / zones)
        far_feeds = np.where(is_object | scenario.relay, zone_feeds * (zones - 1), by_owners)
        far_reads = ~is_object * far_feeds
        self._feeds: Floats = zone_feeds + far_feeds
        self._updates_hz_max: Floats = np.array([updates_hz_max(one, scenario.limits) for one in classes])[self.wal]
        self.tail_reads: Floats = ~self.is_uploaded * zone_feeds + far_reads
        """How often the leader sends each byte from its tail cache. Uploads bypass that cache."""
        crossing = ~self.is_uploaded * (1 - 1 / zones) + far_reads
        copies = [_network_copies(one, scenario) for one in classes]
        self.home_bytes: Floats = rewritten + crossing + np.array(copies)[self.wal]
        """What the leader's node sends for each produced byte. A gateway's node sends each byte that it serves."""
        self._price_cpu(rewritten, classes)

    def _price_cpu(self, rewritten: NDArray[np.bool_], wals: Sequence[WalClass]) -> None:
        scenario = self._scenario
        factor = scenario.cpu_factor * (ARM_ALLOWANCE if scenario.machine.is_arm else 1)
        self.gateway_s: Floats = np.zeros_like(self.batch_bytes)
        """CPU seconds for each byte that is produced or read."""
        self.leader_s: Floats = np.zeros_like(self.batch_bytes)
        self.gateway_fixed, self.leader_fixed = factor * MEDIAN.gateway.cores, factor * MEDIAN.leader.cores
        kinds = self.load * len(wals) + self.wal
        for kind, first in zip(*np.unique(kinds, return_index=True), strict=True):
            streams, batch_bytes = kinds == kind, self.batch_bytes[first]
            roles = MEDIAN.roles(wals[self.wal[first]].kind, has_relay=scenario.relay)
            self.gateway_s[streams] = factor * roles.gateway.variable_cores(1, batch_bytes) / (1 + FANOUT)
            self.leader_s[streams] = factor * roles.leader_cores(1, batch_bytes, self.tail_reads[first])
        self.node_fixed = factor * MEDIAN.node_cores + scenario.gateways_per_node * self.gateway_fixed
        """The cores that a node uses without load and leaders."""
        self.home_s: Floats = self.leader_s + rewritten * factor * MEDIAN.compaction_gb_s / 1e9
        """CPU seconds on the leader's node for each produced byte, including object compaction."""

    def place_clients(self, zones: Collection[str]) -> None:
        """Spread the clients over these zones. A group's members read ranges of partitions, and alternate zones."""
        if zones == self._client_zones:
            return
        self._client_zones = zones
        self.is_open = np.array([zone in zones for zone in self._scenario.zones])
        rows, count = np.flatnonzero(self.is_open), len(self.is_open)
        shares = [[1 / count] * count if load.zone_shares is None else load.zone_shares for load in self._loads]
        self.writers = self.evacuated(np.array(shares, float).T.take(self.load, axis=1))
        """Each zone's fraction of the produced bytes."""
        members = np.concatenate(
            [
                number + np.arange(size) * len(rows) * math.ceil(size / _MEMBER_PARTITIONS / len(rows)) // size
                for number, size in enumerate(self._sizes)
            ]
        )
        self._readers = np.zeros_like(self.writers)
        for turn, row in enumerate(rows):
            self._readers[row] = np.ceil((self.groups - (turn - members) % len(rows)) / len(rows))

    def evacuated(self, values: Floats) -> Floats:
        """Return the values with those of lost zones spread over the other zones."""
        moved: Floats = (values + values[~self.is_open].sum(0) / self.is_open.sum()) * self.is_open[:, None]
        return moved

    def offer(self, at_s: float) -> Offer:
        series = np.empty(self._spans[-1].stop)
        for load, span in zip(self._loads, self._spans, strict=True):
            series[span] = load.bytes_s(at_s)
        return Offer(series, tuple([load.read_factor(at_s) if load.read_factor else 1.0 for load in self._loads]))

    def rates(self, series: Floats) -> Floats:
        return series[self._series] * self.shares

    def readers(self, offer: Offer) -> Floats:
        """Return how often each produced byte is read in each zone."""
        is_usual = all(factor == 1 for factor in offer.read_factors)
        return self._readers if is_usual else self._readers * self._by_load(offer.read_factors)

    def requests_hz(self, rates: Floats) -> Floats:
        """Return the appends and the feeds' updates that leaders count at these rates."""
        batches_hz = rates / self.batch_bytes
        return batches_hz + self._feeds * np.minimum(batches_hz, self._updates_hz_max)


def _network_copies(wal: WalClass, scenario: Scenario) -> int:
    """Return how often a leader's node sends each byte over the network to the WAL's own storage."""
    match wal.kind:
        case "object":
            return 0
        case "file":
            return int(scenario.file_system is not None)
        case "zones":
            return len(wal.buckets)
        case _:
            assert_never(wal.kind)
