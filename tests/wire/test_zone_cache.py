"""The gateways of a zone find each other through the controller, and share what they read from the bucket."""

from collections import Counter
from itertools import cycle
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
import trustme
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from raylog.gateway.zone_cache.frames import Kind
from raylog.model.limits import Limits
from raylog.model.limits.leader import LeaderLimits
from raylog.model.security import ListenerSecurity
from raylog.storage.keys import ObjectKind, object_name
from raylog.storage.reads.extent_cache import ExtentCache
from tests.harness.cluster import InProcessCluster, running
from tests.harness.load import until

pytestmark = pytest.mark.long

TOPIC = "shared"
PARTITIONS = 8
VALUES = [Random(number).randbytes(1000) for number in range(400)]


def peer_ports(cluster: InProcessCluster, index: int) -> dict[str, int]:
    """The ports of a gateway's live peers, by node."""
    return {peer.node_id: peer.port for peer in list(cluster.gateway(index)._peers.live)}


def wait_for_peers(cluster: InProcessCluster) -> None:
    """Waits until every gateway knows the current process of every other gateway in its zone."""
    ports = [cluster.gateway(index)._peers._own.port for index in range(len(cluster.zones))]
    for index, zone in enumerate(cluster.zones):
        others = {f"node-{n}": ports[n] for n, other in enumerate(cluster.zones) if other == zone and n != index}
        until(lambda: peer_ports(cluster, index) == others, f"gateway {index} has its peers")  # noqa: B023


def ping_peers(cluster: InProcessCluster, index: int) -> None:
    peers = cluster.gateway(index)._peers

    async def ping() -> None:
        for peer in list(peers.live):
            await peers.ask(peer, Kind.PING, (), timeout_s=20)

    cluster.run(ping())


def test_gateways_find_the_peers_of_their_zone_through_restarts(tmp_path: Path) -> None:
    with running(tmp_path, zones=("east", "east", "east", "west")) as cluster:
        wait_for_peers(cluster)
        ping_peers(cluster, 0)
        untouched = dict(cluster.gateway(0)._peers.live)
        cluster.restart_controller()
        cluster.kill_gateway(1)
        wait_for_peers(cluster)
        kept = {peer.node_id for peer, channel in untouched.items() if not channel.is_closed}
        assert kept == {"node-2"}, "the controller's restart closes no connection between gateways"


def test_peers_use_tls_if_clients_do_and_need_no_client_certificate(tmp_path: Path) -> None:
    authority = trustme.CA()
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(str(tmp_path / "server.pem"))
    authority.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    security = ListenerSecurity(certificate=str(tmp_path / "server.pem"), client_ca=str(tmp_path / "ca.pem"))
    with running(tmp_path, zones=("east", "east"), security=security) as cluster:
        wait_for_peers(cluster)
        ping_peers(cluster, 0)
        assert [channel.is_encrypted for channel in cluster.gateway(0)._peers.live.values()] == [True]


@pytest.fixture
def gets(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """The GETs of the gateways' caches, by key."""
    counted: Counter[str] = Counter()
    fetch = ExtentCache._fetch

    def counting(self, extent, protected_until_s):
        counted[extent.key] += 1
        return fetch(self, extent, protected_until_s)

    monkeypatch.setattr(ExtentCache, "_fetch", counting)
    return counted


def client(cluster: InProcessCluster, zone: str) -> dict[str, object]:
    return {"bootstrap.servers": cluster.addresses[cluster.zones.index(zone)], "client.id": f"app,zone={zone}"}


def produce(cluster: InProcessCluster, *zones: str) -> None:
    """Creates the topic and fills it from each zone in turn. Records for leaders in other zones go through uploads."""
    admin = AdminClient(client(cluster, zones[0]))
    settings = {"raylog.wal": "object", "raylog.produce.path": "bucket"}
    admin.create_topics([NewTopic(TOPIC, PARTITIONS, 1, config=settings)])[TOPIC].result(20)
    producers = cycle(Producer({**client(cluster, zone), "enable.idempotence": True, "linger.ms": 0}) for zone in zones)
    producer = next(producers)
    for number, value in enumerate(VALUES):
        producer.produce(TOPIC, value, partition=number % PARTITIONS)
        if number % (4 * PARTITIONS) == 0:
            assert producer.flush(30) == 0
            producer = next(producers)
    assert producer.flush(30) == 0


def consume(cluster: InProcessCluster, zone: str, group: str) -> None:
    consumer = Consumer({**client(cluster, zone), "group.id": group, "enable.auto.commit": False, "check.crcs": True})
    consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
    found: dict[int, bytes] = {}

    def has_all() -> bool:
        for message in consumer.consume(len(VALUES), timeout=0.05):
            assert not message.error(), message.error()
            found[message.offset() * PARTITIONS + message.partition()] = message.value()
        return len(found) == len(VALUES)

    try:
        until(has_all, "all records are consumed")
    finally:
        consumer.close()
    assert found == dict(enumerate(VALUES))


def two_zones(folder: Path, gateways: int):
    """Its leaders keep no records in memory, so all are read from the bucket."""
    limits = Limits(leader=LeaderLimits(tail_cache_bytes=1))
    zones = ("east", "west") * gateways
    return running(folder, store_url="memory://", zones=zones, leaders_per_class=len(zones), limits=limits)


@pytest.mark.parametrize(("gateways", "groups"), [(1, 1), (2, 4), (4, 1), (4, 4)])
def test_a_zone_gets_each_object_once_and_its_own_uploads_never(tmp_path, gets, gateways, groups) -> None:
    with two_zones(tmp_path, gateways) as cluster:
        wait_for_peers(cluster)
        produce(cluster, "east")
        for group in range(groups):
            consume(cluster, "east", f"east-{group}")
        slots = set(gets)
        assert {object_name(key).kind for key in slots} == {ObjectKind.SLOT}
        assert set(gets.values()) == {1}
        gets.clear()
        for group in range(groups):
            consume(cluster, "west", f"west-{group}")
        assert {object_name(key).kind for key in set(gets) - slots} == {ObjectKind.UPLOAD}
        assert set(gets.values()) == {1}
        shared = [each.get_sample_value("raylog_gateway_peer_read_bytes_total") for each in cluster.gateway_registries]
        assert not any(shared[::2]), "the zone of the producers reads each object where it was written"


def test_only_the_objects_of_a_restarted_owner_are_fetched_again(tmp_path, gets) -> None:
    with two_zones(tmp_path, 2) as cluster:
        wait_for_peers(cluster)
        produce(cluster, "east")
        consume(cluster, "west", "before")
        lost = Counter(key for key in gets if cluster.gateway(3)._peers.owns(key))
        gets.clear()
        cluster.kill_gateway(3)
        wait_for_peers(cluster)
        consume(cluster, "west", "after")
        assert gets == lost
        assert lost


@pytest.mark.parametrize("keeps_slots", [True, False])
def test_a_leaders_own_zone_takes_its_slots_from_its_memory(tmp_path, monkeypatch, keeps_slots) -> None:
    limits = Limits() if keeps_slots else Limits(leader=LeaderLimits(recent_slots_bytes=1))
    with running(
        tmp_path, store_url="memory://", zones=("east", "west"), leaders_per_class=1, limits=limits
    ) as cluster:
        produce(cluster, "west", "east")
        read, store = set(), cluster.gateway(0)._store

        def get(key, **options):
            read.add(object_name(key).kind)
            return store.get(key, **options)

        monkeypatch.setattr(cluster.gateway(0)._block_cache._extents, "_store", SimpleNamespace(get=get))
        consume(cluster, "east", "group")
        assert read == ({ObjectKind.UPLOAD} if keeps_slots else {ObjectKind.UPLOAD, ObjectKind.SLOT})
