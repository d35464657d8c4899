"""Real producers on a node with two gateways, which share their uploads over Unix sockets."""

from itertools import count, product

import pytest

from raylog.gateway.gateway import GatewayPlace
from raylog.testing import _supervisor
from tests.harness.cluster import PATIENCE_S, running
from tests.harness.load import until
from tests.wire.test_produce_paths import FREE_REQUESTS, PARTITIONS, ZONES, causes, consumed, create, producer_in

pytestmark = pytest.mark.long


@pytest.fixture
def cluster(tmp_path):
    options = {"default_wal": "object", "broker_configs": FREE_REQUESTS, "store_url": "memory://"}
    with running(tmp_path, zones=ZONES, leaders_per_class=len(ZONES), **options) as made:
        yield made


@pytest.fixture
def siblings(cluster, monkeypatch):
    """Two gateways on the first node's port."""
    supervisor, indexes = cluster._running, count()

    def place(**values):
        return GatewayPlace(**values, index=next(indexes), run_dir=supervisor._run_dir)

    async def start_second():
        second = supervisor._make_gateway(0, supervisor.ports[0])
        await second.start()
        return second

    monkeypatch.setattr(_supervisor, "GatewayPlace", place)
    cluster.kill_gateway(0)
    both = cluster.gateway(0), cluster.run(start_second())
    try:
        until(lambda: all(one._peers.siblings for one in both), "the gateways have found each other")
        yield both
    finally:
        cluster.run(both[1].abort())


@pytest.mark.parametrize("ending", ["close", "abort"])
def test_records_of_shared_uploads_arrive_once_and_in_order_when_a_gateway_exits(cluster, siblings, ending):
    create(cluster, {})
    producers, sent, errors, numbers, writers = [], {}, [], count(), set()

    def send():
        for (key, producer), partition in product(enumerate(producers), PARTITIONS):
            value = b"%06d" % next(numbers) * 500
            sent.setdefault((partition, b"%d" % key), []).append(value)
            producer.produce("t", value, b"%d" % key, partition, on_delivery=lambda error, _: errors.append(error))

    def flush():
        assert not any(producer.flush(PATIENCE_S) for producer in producers)

    def watch(gateway):
        keep = gateway._upload_writer._on_put

        def on_put(key, content):
            keep(key, content)
            if gateway._uploader._node._held_bytes:
                writers.add(gateway)

        gateway._upload_writer._on_put = on_put

    def have_both_written():
        # The kernel chooses each connection's gateway, so it takes several producers to reach both.
        producers.append(producer_in(cluster, 0, enable_idempotence=True))
        for _ in range(4):
            send()
            producers[-1].poll(0.1)
        return len(writers) == len(siblings)

    for gateway in siblings:
        watch(gateway)
    until(have_both_written, "each gateway has uploaded batches of the other")
    send()
    cluster.run(getattr(siblings[1], ending)())
    send()
    flush()
    assert not any(errors) and not causes(cluster)
    for zone in (0, 1):
        found = {}
        for message in consumed(cluster, zone):
            found.setdefault((message.partition(), message.key()), []).append(message.value())
        assert found == sent
