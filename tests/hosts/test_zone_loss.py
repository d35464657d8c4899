"""Records sent through the bucket or the relay survive the loss of a zone, and stop crossing zones when it returns."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from bench.traffic import wire
from bench.traffic.cases import RECORD_BYTES, Case
from bench.traffic.counters import Counters
from bench.traffic.ledger import latencies_s
from bench.traffic.load import Load
from tests.harness.s3_servers import S3Server
from tests.hosts import cluster, health, host, network

_CASE = Case(
    name="zone-loss",
    mib_per_s=3,
    partitions=12,  # an idempotent librdkafka has five batches in flight, so each further partition adds latency
    producer_settings={
        "linger.ms": "100",
        "enable.idempotence": "true",
        "socket.timeout.ms": "10000",  # a host without power does not close its connections
        # It returns to its zone with the next refresh; the default is 5 min.
        "topic.metadata.refresh.interval.ms": "10000",
    },
    topic_settings={"raylog.produce.path": "bucket"},
)
_RELAY_CASE = Case(
    name="zone-loss-relay",
    wal="file",
    has_relay=True,
    mib_per_s=5,
    partitions=9,  # so that no zone leads all that it reads, however the balancer fills a returning node
    rotates_groups=True,
    producer_settings=_CASE.producer_settings,
)
_LOST = 2
"""The index of the zone's node, and of its producer. The node has leaders, and is not Ray's head."""
_WINDOW_RECORDS = 1500
"""Three to five seconds of load."""
_CROSSING_MAX = 0.1
"""Bytes between zones per byte produced. A single client that uses another zone causes at least 0.33."""
_RELAY_CROSSING_MAX = 0.03
_SOME_BYTES = 100 * RECORD_BYTES
"""Far more than the groups' offsets amount to."""
_WAIT_S_MAX = 10.0
_SETTLED_S_MAX = 120.0
_BACK_S_MAX = 120.0


@pytest.mark.timeout(900)
@pytest.mark.usefixtures("raylog")
def test_records_through_the_bucket_survive_the_loss_of_a_zone(patience: float) -> None:
    load = Load(_CASE)
    with load.running():
        assert _crossing_falls(load, _CROSSING_MAX) < _CROSSING_MAX
        with _without_a_zone(load) as lost_s:
            returned_s = time.time()
        assert _crossing_falls(load, _CROSSING_MAX) < _CROSSING_MAX
    load.delete_topic()

    assert not load.ledger.violations()
    assert _longest_wait_of_others_s(load, lost_s, returned_s) < patience * _WAIT_S_MAX


@pytest.mark.timeout(900)
def test_records_through_the_relay_survive_the_loss_of_a_zone(bucket: S3Server, patience: float) -> None:
    lost, load = network.NODES[_LOST], Load(_RELAY_CASE)
    with cluster.with_relay(bucket), load.running():
        assert _crossing_falls(load, _RELAY_CROSSING_MAX) < _RELAY_CROSSING_MAX
        assert _relays(load, bucket, lost)
        appended_bytes = Counters.read(bucket, [lost]).total("raylog_leader_appended_bytes_total")
        assert appended_bytes > _SOME_BYTES, "the zone leads none of the topic's partitions"
        with _without_a_zone(load) as lost_s:
            assert _relays(load, bucket, cluster.HEAD)
            returned_s = time.time()
        assert _crossing_falls(load, _RELAY_CROSSING_MAX) < _RELAY_CROSSING_MAX
        assert _relays(load, bucket, lost)

    assert not load.ledger.violations()
    assert _longest_wait_of_others_s(load, lost_s, returned_s) < patience * _WAIT_S_MAX


@contextmanager
def _without_a_zone(load: Load) -> Iterator[float]:
    """Cut a zone's power, and yield the time of that once the others continue. On exit, wait for its return."""
    health.wait_until_settled(_SETTLED_S_MAX)
    lost_s = time.time()
    host.power_off(network.NODES[_LOST])
    try:
        assert load.wait_until(lambda: _other_zones_continue(load, lost_s)), "the other zones have stalled"
        yield lost_s
    finally:
        host.start(network.NODES[_LOST])
    assert health.wait_until_whole(_BACK_S_MAX) is not None


def _longest_wait_of_others_s(load: Load, start_s: float, end_s: float) -> float:
    others = [timing for (producer, _), timing in load.ledger.acknowledged.items() if producer != _LOST]
    wait_s = max(latencies_s(others, start_s, end_s))
    print(f"Of {len(others)} records from the other zones, the slowest waited {wait_s:.1f} s.")
    return wait_s


def _relays(load: Load, bucket: S3Server, node: str) -> bool:
    """Whether a node's gateway goes on to write to its ring and to read from a WAL. The kernel's counters would also be
    low if the records went through the bucket."""
    before = Counters.read(bucket, [node])

    def has_relayed() -> bool:
        total = partial(Counters.read(bucket, [node]).since(before).total, "raylog_gateway_relay_bytes_total")
        return min(total(direction="sent", way="ring"), total(direction="received", way="wal")) > _SOME_BYTES

    return load.wait_until(has_relayed)


def _other_zones_continue(load: Load, lost_s: float) -> bool:
    """Whether all groups have received an unbroken series of each remaining producer's records, all sent after the
    loss. A series of this length has records of every partition."""
    for producer in {0, 1, 2} - {_LOST}:
        acknowledged = load.ledger.acknowledged.items()
        since = [
            sequence for (sender, sequence), timing in acknowledged if sender == producer and timing.sent_s > lost_s
        ]
        if not since:
            return False
        series = {(producer, min(since) + step) for step in range(_WINDOW_RECORDS)}
        if not all(series <= received.keys() for received in load.ledger.received.values()):
            return False
    return True


def _crossing_falls(load: Load, limit: float) -> float:
    """Measure the bytes between zones per byte produced until they are low, or for two minutes. Returns the last
    figure."""
    deadline = time.monotonic() + _BACK_S_MAX
    crossing = _crossing(load)
    while crossing >= limit and time.monotonic() < deadline:
        crossing = _crossing(load)
    return crossing


def _crossing(load: Load) -> float:
    """Over a window in which every zone has produced and every group has kept up."""
    start_s = time.time()
    wire.start_counting()

    def delivered() -> set[tuple[int, int]]:
        sent = {record for record, timing in load.ledger.acknowledged.items() if timing.sent_s > start_s}
        return sent.intersection(*load.ledger.received.values())

    def is_complete() -> bool:
        records = delivered()
        return len(records) >= _WINDOW_RECORDS and len({producer for producer, _ in records}) == len(network.CLIENTS)

    assert load.wait_until(is_complete), "the records of some zone do not arrive"
    links = wire.by_link(wire.read_flows(), wire.read_listeners(network.NODES))
    produced_bytes = len(delivered()) * RECORD_BYTES
    print({link.value: round(size / produced_bytes, 3) for link, size in links.items()})
    return wire.crossing_bytes(links) / produced_bytes
