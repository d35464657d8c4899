"""Predicts the bytes and bucket requests that a workload causes on a cluster. Pure.

``raylog cost estimate`` prices these figures, and the traffic benchmark checks them against the kernel's counters. The
flush policy gives the number of objects, and docs/internals/zones.md the way of each byte. Measured coefficients
(``raylog.costs.measured``) turn those into requests.

The cluster is in a steady state. Producers, consumers and leaders are spread evenly over the zones, every producer
writes to all partitions, and consumers read at the end of the log. Clients connect to the brokers that Metadata names,
so a node uploads only for the leaders whose partner it is.
"""

import math
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

from raylog.costs.file_systems import FileUse
from raylog.costs.measured import BUSY_RELAY, FAR_FEEDS, MEDIAN, TLS_ALLOWANCE, Coefficients, RoleCosts, interpolate
from raylog.costs.prices import Region
from raylog.model.limits import Limits
from raylog.model.runtime.rounds import WRITE_SHARE
from raylog.model.settings.zone_prices import ZonePrices
from raylog.partition.compaction import WINDOW_JOBS_MAX
from raylog.storage import common_moment
from raylog.storage.upload import uploads_per_round
from raylog.storage.wals.wal_class import WalClass
from raylog.storage.wals.zone_bucket import PIPELINED_BYTES_MAX

ProducePath = Literal["auto", "leader", "bucket"]

_REFERENCE_BYTES: Final = 40
"""Compressed cross-zone bytes per uploaded batch, to tell the leader the batch's location and receive its response."""
_RANGE_BYTES: Final = 8
"""Compressed cross-zone bytes per range of a read plan."""
_NAMED_BYTES: Final = 2.5
"""Compressed cross-zone bytes for each partition that a poll names, with or without records."""
_EXCHANGE_BYTES: Final = 180
"""The size of a gateway's request plus the leader's response, including TCP/IP headers but not references or ranges."""
_NODE_BYTES_S: Final = 5_500
"""A node's background traffic with the Ray head and the controller, which is independent of the load."""
_PACKET_OVERHEAD: Final = 1.01
"""Bytes on the wire per payload byte of a large transfer."""
_HEDGED_SHARE: Final = 0.02
"""The fraction of an object WAL's bytes that are sent twice (``raylog.storage.stores.race``)."""
_ROUNDS_CORES: Final = 0.2
"""The predicted load from which a process works in rounds. The prediction assumes rounds, so the real load is then
about half as high again."""
_POINTER_BYTES: Final = 360
"""Cross-zone bytes for a batch that is relayed alone: its pointer, the small frames around it, and TCP/IP headers."""
_FALLBACK_SHARE: Final = 0.0025
"""The fraction of relayed bytes that take the socket after a slow write or read, fitted to the simulation."""
_BLOCK_BYTES: Final = 4096
"""The unit of direct I/O: at most the padding of a chunk in a ring, and what each commit reads of the WAL's fence."""
_ZONES_WAL_PUT_S: Final = 0.006
"""The modelled PUT latency of S3 Express. Until a record's first PUT completes, a zones WAL includes the record again
in every further write."""
_IDLE_POLLS_HZ: Final = 2
"""How often a gateway's standing poll of a feed ends without records."""
_HEARTBEATS_HZ: Final = 1 / 3
"""The default of Java's and librdkafka's consumers."""
_COMMIT_BYTES: Final = 600
"""About the size of a batch with six committed offsets."""
_COMMIT_REQUEST_BYTES: Final = 250
"""About what those offsets and the member's names add to ``_EXCHANGE_BYTES``."""
_OFFSETS_PARTITIONS: Final = 50
"""The default of ``offsets.topic.num.partitions``, and so the most leaders that coordinate groups."""


def readers(groups: float, places: int) -> float:
    """Return how many zones or gateways consume a partition, if each group's consumer of it is in a random one."""
    return min(groups, places * (1 - math.pow(1 - 1 / places, max(1.0, groups))))


def updates_hz_max(wal: WalClass, limits: Limits) -> float:
    """Return how often a busy leader's feed can bring a partition's new records: once per round, or with an object WAL
    once per slot. Blocked producers can double the slots."""
    interval_ms = limits.rounds.length_ms_max if wal.has_own_storage else wal.flush_policy.interval_ms / 2
    return 1000 / interval_ms if interval_ms else math.inf


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    bytes_s: float
    """Total producer throughput, after compression."""
    fanout: float
    """How many consumer groups read each record. Each group has members in every zone."""
    zones: int
    partitions: int
    batch_bytes: float
    """The mean size of a batch."""
    retention_s: float | None = None
    """How long records are retained. None models a cluster that is too new for retention to matter."""
    zones_per_partition: float | None = None
    """The average number of zones with consumers of a partition. None if groups assign partitions independently."""
    consumers: int = 0
    """The members of all groups, each of which is charged for idle fetches and heartbeats."""
    commits_hz: float = 0.0

    @property
    def batches_hz(self) -> float:
        return self.bytes_s / self.batch_bytes

    @property
    def cross_zone_share(self) -> float:
        """The fraction of a client's traffic that belongs to partitions whose leader is in a different zone."""
        return (self.zones - 1) / self.zones

    @property
    def reading_zones(self) -> float:
        return readers(self.fanout, self.zones) if self.zones_per_partition is None else self.zones_per_partition


@dataclass(frozen=True, slots=True, kw_only=True)
class Layout:
    """A cluster with the same number of nodes in each zone."""

    nodes: int
    gateways: int
    """Gateway processes on each node."""
    leaders: int
    """Leader processes on each node."""
    head_has_leaders: bool = True
    """If False, the Ray head runs gateways but no leaders."""
    wal: WalClass
    has_file_system: bool = False
    """Whether a file WAL is on a regional file system instead of volumes."""
    relay: bool = False
    """Whether that file system has a relay. This implies ``has_file_system``."""
    path: ProducePath = "auto"
    rewritten_share: float | None = None
    """The measured fraction of produced bytes that object compaction rewrote. Set it to model a short period, in which
    too few compaction jobs ran to reach the average. None assumes a steady state."""
    limits: Limits = field(default_factory=Limits)
    measured: Coefficients = MEDIAN

    @property
    def all_gateways(self) -> int:
        return self.nodes * self.gateways

    @property
    def all_leaders(self) -> int:
        return (self.nodes if self.head_has_leaders else self.nodes - 1) * self.leaders

    @property
    def has_shared_wal(self) -> bool:
        return self.wal.is_on_file_system and (self.has_file_system or self.relay)

    @property
    def has_wal_volumes(self) -> bool:
        return self.wal.is_on_file_system and not self.has_shared_wal

    def works_in_rounds(self, load: Workload) -> bool:
        """Return whether the busier role is short of CPU time."""
        roles = self.roles
        cores = max(
            role.cores + role.variable_cores(load.bytes_s, load.batch_bytes) / processes
            for role, processes in ((roles.gateway, self.all_gateways), (roles.leader, self.all_leaders))
        )
        return self.limits.rounds.length_ms_max > 0 and cores * TLS_ALLOWANCE >= _ROUNDS_CORES

    def relayed_bytes_min(self, load: Workload) -> int:
        """Return the smallest batch that uses the relay even if it leaves alone."""
        relay = self.limits.relay
        return relay.round_chunk_bytes_min if self.works_in_rounds(load) else relay.chunk_bytes_min

    def relays(self, load: Workload) -> bool:
        return self.relay and load.zones > 1 and load.batch_bytes >= self.relayed_bytes_min(load)

    def leaders_per_broker(self, load: Workload) -> float:
        """Return the number of leaders whose partner a broker is."""
        return self.all_leaders * min(1.0, load.zones / self.nodes)

    def brokers_per_consumer(self, load: Workload) -> float:
        """Return how many brokers a consumer fetches from, if its partitions are spread over as many as possible."""
        assigned = load.partitions * load.fanout / max(1, load.consumers)
        return max(1.0, min(assigned, load.partitions, self.nodes / load.zones))

    def zone_feeds(self, load: Workload) -> float:
        """Return how many of one zone's gateways follow a partition."""
        if not load.fanout:
            return 0.0
        per_reading_zone = readers(load.fanout, load.zones * self.gateways) / readers(load.fanout, load.zones)
        return load.reading_zones / load.zones * per_reading_zone

    def far_feeds(self, load: Workload) -> float:
        """Return how many gateways of other zones follow a partition at its leader. If that takes its records across
        zones on a socket, only each zone's owner does."""
        if self.wal.has_own_storage and not self.relay:
            return load.reading_zones * load.cross_zone_share
        return self.zone_feeds(load) * (load.zones - 1)

    def feeds(self, load: Workload) -> float:
        """Return the number of gateways to which a leader sends each batch, or with an object WAL its read plan."""
        return self.zone_feeds(load) + self.far_feeds(load)

    @property
    def roles(self) -> RoleCosts:
        return self.measured.roles(self.wal.kind, has_relay=self.relay)


@dataclass(frozen=True, slots=True, kw_only=True)
class Traffic:
    """The predicted network traffic and bucket requests of a whole cluster, per second. Traffic between clients and
    gateways is not included."""

    path: Literal["leader", "bucket"]
    """The path that records take to leaders in other zones."""
    between_zones_bytes_s: float
    relayed_bytes_s: float
    """Records that cross zones through the relay, and so are not in ``between_zones_bytes_s``."""
    within_zones_bytes_s: float
    """An upper bound of the traffic between different nodes of the same zone."""
    to_bucket_bytes_s: float
    from_bucket_bytes_s: float
    rewritten_bytes_s: float
    """The part of ``to_bucket_bytes_s`` that object compaction writes."""
    uploads_hz: float
    slots_hz: float
    puts_hz: float
    gets_hz: float
    """GET requests, including each leader's polls for new branches."""
    wal_puts_hz: float
    """PUT requests to the buckets of a zones WAL."""
    wal_bytes_s: float
    files: FileUse
    """The use of the regional file system."""


def traffic(load: Workload, layout: Layout, region: Region) -> Traffic:
    """Predict the network traffic and bucket requests that a workload causes on a cluster.

    The region's prices decide only whether gateways send batches directly to leaders in other zones, or upload them to
    the bucket because that is cheaper.
    """
    uploads = _uploads(load, layout, region)
    slots = _slots(load, layout, uploads)
    rewritten_bytes_s, rewritten_hz = _rewritten(load, layout, uploads, slots)
    read_bytes_s, read_hz = _consumer_reads(load, layout, uploads, slots)
    is_object_wal, measured = not layout.wal.has_own_storage, layout.measured
    sent_bytes_s = load.bytes_s * (1 + _HEDGED_SHARE if is_object_wal else 1)
    segments_hz = rewritten_bytes_s / layout.limits.compaction.segment_bytes
    objects_hz = uploads.hz + slots.hz + _commit_slots_hz(load, layout, slots)
    return Traffic(
        path="bucket" if uploads.bytes_s else "leader",
        between_zones_bytes_s=_between_zones(load, layout, uploads, slots) + _consumers_between_zones(load, layout),
        relayed_bytes_s=sum(_far_bytes_s(load, layout, uploads)) if layout.relays(load) else 0.0,
        within_zones_bytes_s=_within_zones(load, layout),
        to_bucket_bytes_s=(sent_bytes_s + rewritten_bytes_s) * _PACKET_OVERHEAD,
        from_bucket_bytes_s=(read_bytes_s + rewritten_bytes_s) * _PACKET_OVERHEAD,
        rewritten_bytes_s=rewritten_bytes_s,
        uploads_hz=uploads.hz,
        slots_hz=slots.hz,
        puts_hz=objects_hz * measured.puts_per_object + segments_hz,
        gets_hz=(read_hz + rewritten_hz) * measured.gets_per_read + layout.all_leaders / common_moment.REQUEST_POLL_S,
        wal_puts_hz=layout.all_leaders * len(layout.wal.buckets) / layout.wal.zone_limits.interval_s,
        wal_bytes_s=_zones_wal_bytes_s(load, layout),
        files=_files(load, layout, uploads),
    )


@dataclass(frozen=True, slots=True)
class _Objects:
    """The byte rate and object rate at which the cluster writes one kind of object: uploads or slots."""

    bytes_s: float
    hz: float
    runs: float
    """The number of partitions that share one object."""
    leaders: float = 1.0
    """The number of leaders that share one object."""

    @property
    def runs_hz(self) -> float:
        return self.hz * self.runs


def _uploads(load: Workload, layout: Layout, region: Region) -> _Objects:
    """Estimate the bytes and objects per second that gateways upload to the bucket for leaders in other zones.

    By default, a node uploads the batches of a flush interval only if that is cheaper than sending them across
    zones.
    """
    if layout.wal.has_own_storage or layout.path == "leader":
        return _Objects(0.0, 0.0, 0.0)
    prices = ZonePrices(
        between_zones_gib=region.between_zones_gib,
        writes_1000=region.requests.writes,
        reads_1000=region.requests.reads,
    )
    policy, nodes = layout.wal.flush_policy, layout.nodes / load.zones
    bytes_s = hz = parts_hz = 0.0
    for share in _leader_shares(load, layout):
        far_bytes_s = load.bytes_s / layout.nodes * (1 - share)
        round_bytes = far_bytes_s * policy.interval_ms / 1000
        if layout.path == "bucket" or round_bytes > prices.upload_break_even_bytes:
            rounds_hz = nodes * min(1000 / policy.interval_ms, far_bytes_s / load.batch_bytes)
            uploads = uploads_per_round(round_bytes, policy.upload_bytes_max)
            leaders = max(1.0, layout.all_leaders * (1 - share) / nodes)
            bytes_s += nodes * far_bytes_s
            hz += rounds_hz * uploads
            parts_hz += rounds_hz * (leaders + uploads - 1)
    runs = _runs(load, bytes_s, hz, max(1.0, load.partitions * load.cross_zone_share / nodes))
    return _Objects(bytes_s, hz, runs, min(parts_hz / hz, runs) if hz else 0.0)


def _leader_shares(load: Workload, layout: Layout) -> list[float]:
    """Return the fraction of the leader processes that runs in each zone. The first zone contains the Ray head, so its
    fraction is smaller if the head runs no leaders."""
    nodes = [layout.nodes / load.zones] * load.zones
    nodes[0] -= 0 if layout.head_has_leaders else 1
    return [each / sum(nodes) for each in nodes]


def _slots(load: Workload, layout: Layout, uploads: _Objects) -> _Objects:
    """Estimate the bytes and objects per second that all leaders flush to the bucket.

    Batches in ``uploads`` are already in the bucket, so a flush only refers to them, and their bytes are not counted.
    """
    bytes_s = load.bytes_s - uploads.bytes_s
    leaders = min(layout.all_leaders, load.partitions)
    batches_hz = load.batches_hz / leaders
    policy = layout.wal.flush_policy
    hz = leaders * min(batches_hz, max(1000 / policy.interval_ms, bytes_s / leaders / policy.max_bytes))
    return _Objects(bytes_s, hz, _runs(load, bytes_s, hz, load.partitions / leaders))


def _commit_slots_hz(load: Workload, layout: Layout, slots: _Objects) -> float:
    """Estimate the slots per second that hold only offset commits. A busy leader's commits share its records' slots."""
    unused_hz = max(0.0, 1000 / layout.wal.flush_policy.interval_ms - slots.hz / layout.all_leaders)
    return min(load.commits_hz, unused_hz * min(layout.all_leaders, _OFFSETS_PARTITIONS))


def _runs(load: Workload, bytes_s: float, hz: float, partitions: float) -> float:
    return min(partitions, bytes_s / hz / load.batch_bytes) if hz else 0.0


def _rewritten(load: Workload, layout: Layout, uploads: _Objects, slots: _Objects) -> tuple[float, float]:
    """Return the bytes per second that object compaction rewrites, and how often a leader reads an object for that.

    It rewrites all uploads, and slots whose runs are short. A leader with many partitions reads an object in parts, one
    for each segment that it writes.
    """
    limits = layout.limits.compaction
    bytes_s, reads_hz = uploads.bytes_s, uploads.hz * uploads.leaders
    if slots.bytes_s < slots.runs_hz * limits.run_bytes_min:
        bytes_s, reads_hz = bytes_s + slots.bytes_s, reads_hz + slots.hz
    if not bytes_s or (load.retention_s or math.inf) <= limits.expiring_s:
        return 0.0, 0.0
    parts = load.partitions / layout.all_leaders * limits.run_bytes_min // limits.segment_bytes
    done = 1.0 if layout.rewritten_share is None else layout.rewritten_share * load.bytes_s / bytes_s
    return done * bytes_s, done * reads_hz * min(max(1, parts), WINDOW_JOBS_MAX)


def _consumer_reads(load: Workload, layout: Layout, uploads: _Objects, slots: _Objects) -> tuple[float, float]:
    """Return the bytes and GETs per second that gateways read from the bucket for consumers.

    Each zone fetches an object at most once, however many consumers read it. The zone that wrote the object does not
    fetch it.
    """
    if layout.wal.has_own_storage:
        return 0.0, 0.0
    bytes_s = gets_hz = 0.0
    zones = load.zones - 1
    for objects in (uploads, slots):
        wanted = 1 - math.pow(1 - load.reading_zones / load.zones, max(1.0, objects.runs))
        bytes_s += zones * wanted * objects.bytes_s
        gets_hz += zones * wanted * objects.hz
    return bytes_s, gets_hz


def _far_bytes_s(load: Workload, layout: Layout, uploads: _Objects) -> tuple[float, float]:
    """Return the records' bytes per second that gateways send to leaders in other zones, and that feeds bring back."""
    fed = load.bytes_s * layout.far_feeds(load) if layout.wal.has_own_storage else 0.0
    return max(0.0, load.bytes_s * load.cross_zone_share - uploads.bytes_s), fed


class _RelayUse(NamedTuple):
    """What the relay needs per second, beyond one write and one read of the records' own bytes."""

    writes_hz: float = 0.0
    written_bytes_s: float = 0.0
    read_bytes_s: float = 0.0
    between_zones_bytes_s: float = 0.0


def _relay_use(load: Workload, layout: Layout, uploads: _Objects) -> _RelayUse:
    """Without rounds, each batch is relayed alone. With them, the sharing and the gaps in reads are as measured."""
    if not layout.relays(load):
        return _RelayUse()
    produced_hz, fed_hz = (bytes_s / load.batch_bytes for bytes_s in _far_bytes_s(load, layout, uploads))
    if not layout.works_in_rounds(load) or load.batch_bytes > max(BUSY_RELAY):
        writes_hz = produced_hz if layout.has_shared_wal else produced_hz + fed_hz
        crossing_bytes = _POINTER_BYTES + _FALLBACK_SHARE * load.batch_bytes
        padding_bytes_s = writes_hz * _BLOCK_BYTES
        return _RelayUse(writes_hz, padding_bytes_s, padding_bytes_s, (produced_hz + fed_hz) * crossing_bytes)
    far = 2 / 3 + FAR_FEEDS  # how often the benchmark relayed each batch
    by_size = (
        (writes, (written - 1 - 2 / 3) * size_bytes, (read - far) * size_bytes, crossing * size_bytes)
        for size_bytes, (writes, written, read, crossing) in BUSY_RELAY.items()
    )
    per_batch = (interpolate([*BUSY_RELAY], values, load.batch_bytes) for values in zip(*by_size, strict=True))
    return _RelayUse(*(max(0.0, value) * (produced_hz + fed_hz) / far for value in per_batch))


def _files(load: Workload, layout: Layout, uploads: _Objects) -> FileUse:
    """Predict the use of the regional file system (docs/internals/zones.md)."""
    produced, fed = _far_bytes_s(load, layout, uploads) if layout.relays(load) else (0.0, 0.0)
    relay = _relay_use(load, layout, uploads)
    rings = (layout.all_gateways + layout.all_leaders) * layout.limits.relay.ring_bytes if layout.relay else 0
    if layout.has_shared_wal:
        written_bytes_s = load.bytes_s + load.commits_hz * _COMMIT_BYTES + produced
        wal_writes_hz, wals = _wal_writes_hz(load, layout), layout.all_leaders * layout.wal.limits.capacity_bytes
    else:
        written_bytes_s, wal_writes_hz, wals = produced + fed, 0.0, 0
    return FileUse(
        written_bytes_s=written_bytes_s + relay.written_bytes_s,
        read_bytes_s=produced + fed + relay.read_bytes_s + wal_writes_hz * _BLOCK_BYTES,
        writes_hz=wal_writes_hz + relay.writes_hz,
        stored_bytes=rings + wals,
    )


def _wal_writes_hz(load: Workload, layout: Layout) -> float:
    """A leader writes at most once per write round. Without rounds it writes about as rarely, because batches wait for
    the write in flight."""
    round_s = WRITE_SHARE * layout.limits.rounds.length_ms_max / 1000
    return min(load.batches_hz + load.commits_hz, layout.all_leaders / round_s if round_s else math.inf)


def _between_zones(load: Workload, layout: Layout, uploads: _Objects, slots: _Objects) -> float:
    if layout.relays(load):
        records = _relay_use(load, layout, uploads).between_zones_bytes_s
    else:
        records = sum(_far_bytes_s(load, layout, uploads))
    descriptions = uploads.bytes_s / load.batch_bytes * _REFERENCE_BYTES
    exchanges_hz = uploads.hz * uploads.leaders
    if not layout.wal.has_own_storage:
        descriptions += (uploads.runs_hz + slots.runs_hz) * load.fanout * load.cross_zone_share * _RANGE_BYTES
        polls_hz = slots.hz * load.fanout * (load.zones - 1)
        descriptions += polls_hz * load.partitions / layout.all_leaders / load.zones * _NAMED_BYTES
        exchanges_hz += polls_hz
    idle = layout.nodes * load.cross_zone_share * _NODE_BYTES_S
    return records * _PACKET_OVERHEAD + descriptions + exchanges_hz * _EXCHANGE_BYTES + idle


def _consumers_between_zones(load: Workload, layout: Layout) -> float:
    """Return the bytes per second of idle polls, heartbeats and commits for leaders in other zones."""
    gateways = min(load.consumers * layout.brokers_per_consumer(load), layout.all_gateways)
    idle_hz = gateways * layout.leaders_per_broker(load) * _IDLE_POLLS_HZ + load.consumers * _HEARTBEATS_HZ
    bytes_s = (idle_hz + load.commits_hz) * _EXCHANGE_BYTES + load.commits_hz * _COMMIT_REQUEST_BYTES
    return bytes_s * load.cross_zone_share


def _within_zones(load: Workload, layout: Layout) -> float:
    """Return an upper bound of the byte rate between nodes of the same zone.

    A client's gateway exchanges records with the leader or with the gateway that caches an object. Both are usually on
    its node, but the network must also suffice while they are not, as after the loss of a zone.
    """
    on_another_node = 1 - load.zones / layout.nodes
    return (load.bytes_s / load.zones + load.bytes_s * load.fanout) * on_another_node * _PACKET_OVERHEAD


def _zones_wal_bytes_s(load: Workload, layout: Layout) -> float:
    """Return the bytes per second that leaders write to all buckets of a ``zones`` WAL. This includes duplicates: each
    write repeats a limited amount of earlier records that are not yet acknowledged."""
    bytes_s = load.bytes_s + load.commits_hz * _COMMIT_BYTES
    repeated = min(bytes_s * _ZONES_WAL_PUT_S, layout.all_leaders * PIPELINED_BYTES_MAX)
    return (bytes_s + repeated / layout.wal.zone_limits.interval_s) * len(layout.wal.buckets)
