"""Real clients in three zones get every record once and in order, and the relay's files carry those records."""

from unittest.mock import patch

import pytest
import trustme
from confluent_kafka import Producer

from raylog.gateway.redirects.switches import Switches
from raylog.model.limits import Limits
from raylog.model.limits.relay import RelayLimits
from raylog.model.security import ListenerSecurity
from tests.harness.client_zones import ZONES
from tests.harness.load import until
from tests.harness.log_reader import whole_log
from tests.harness.relay import assert_ways, far_nodes, relay_bytes
from tests.harness.zone_clients import TOPIC, zone_clients

pytestmark = pytest.mark.long

LIMITS = Limits(relay=RelayLimits(ring_bytes=4 << 20))
"""Small enough for the rings to wrap around."""


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "relay").mkdir()
    return tmp_path / "relay"


@pytest.fixture
def start(make_cluster, folder):
    usual = {"zones": ZONES, "relay": [folder] * 3, "leaders_per_class": 1, "limits": LIMITS, "store_url": "memory://"}
    return lambda **options: make_cluster(**usual | options)


def test_producers_use_rings_and_consumers_read_the_file_wal(start, folder):
    cluster = start()
    with zone_clients(cluster) as clients:
        assert_ways(cluster, clients, sent="ring", received="wal")
        for record_bytes in (10, 3900, 4096, 900_000, 900_000):
            clients.exchange(record_bytes=record_bytes)
        assert_ways(cluster, clients, sent="ring", received="wal")
    assert not any(relay_bytes(cluster, cluster.node_of(cluster.leader_of(TOPIC, 0))).values())
    cluster.stop()
    assert list(folder.iterdir()) == []


def test_with_an_object_wal_producers_use_rings_and_consumers_read_the_bucket(start):
    cluster = start(default_wal="object")
    with zone_clients(cluster) as clients:
        assert_ways(cluster, clients, sent="ring", received=None)
    assert not any(relay_bytes(cluster, node)["received", "socket"] for node in far_nodes(cluster))


def test_a_zones_wal_uses_rings_in_both_directions(start, tmp_path):
    buckets = ",".join(f"file://{tmp_path}/{zone}" for zone in ZONES)
    cluster = start(wal={"zones": f"zones:{buckets}"}, default_wal="zones")
    with zone_clients(cluster) as clients:
        assert_ways(cluster, clients, sent="ring", received="ring")


def test_nodes_with_tls_relay_records_and_encrypt_their_rings(start, folder, tmp_path):
    authority, certificate = trustme.CA(), str(tmp_path / "server.pem")
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(certificate)
    cluster = start(security=ListenerSecurity(certificate=certificate))
    settings = {"security.protocol": "ssl", "ssl.ca.pem": authority.cert_pem.bytes().decode()}
    with zone_clients(cluster, settings) as clients:
        assert_ways(cluster, clients, sent="ring", received="wal")
        rings = b"".join(ring.read_bytes().rstrip(b"\0") for ring in folder.iterdir())
        assert rings and not any(value[:16] in rings for _, value in clients.logs[0])


@pytest.mark.parametrize("has_transactions", [False, True], ids=["idempotent", "transactional"])
def test_the_relay_resumes_after_a_leader_and_a_gateway_are_killed(start, has_transactions):
    cluster = start()
    with zone_clients(cluster, has_transactions=has_transactions) as clients:
        assert_ways(cluster, clients, sent="ring", received="wal")
        clients.exchange_during(lambda: cluster.fail_over(cluster.leader_of(TOPIC, 0)))
        clients.exchange_during(lambda: cluster.kill_gateway(far_nodes(cluster)[0]))
        assert_ways(cluster, clients, sent="ring", received="wal")


@pytest.mark.parametrize("has_mount_point", [False, True], ids=["no folder", "empty folder"])
def test_a_node_without_the_mount_uses_sockets_until_it_has_it(start, folder, tmp_path, has_mount_point):
    mount = tmp_path / "mount"
    if has_mount_point:
        (mount / "relay").mkdir(parents=True)
    cluster = start(relay=[folder, folder, mount / "relay"])
    with zone_clients(cluster) as clients:
        mounted, unmounted = far_nodes(cluster)
        assert_ways(cluster, clients, sent="socket", received="socket", nodes=[unmounted])
        assert_ways(cluster, clients, sent="ring", received="wal", nodes=[mounted])
        if has_mount_point:
            mount.rename(tmp_path / "covered")
        mount.symlink_to(tmp_path)
        assert_ways(cluster, clients, sent="ring", received="wal")


def test_a_leader_without_the_setting_is_reached_over_sockets(start, folder):
    cluster = start(relay=[None, None, folder])
    with zone_clients(cluster) as clients:
        assert_ways(cluster, clients, sent="socket", received="socket", nodes=[2])


def test_deleted_rings_are_replaced(start, folder):
    cluster = start()
    with zone_clients(cluster) as clients:
        rings = list(folder.iterdir())
        clients.exchange_during(lambda: [ring.unlink() for ring in rings])
        until(lambda: len(list(folder.iterdir())) >= len(rings), "each process has a new ring")
        assert_ways(cluster, clients, sent="ring", received="wal")


def test_new_connections_add_no_wait_unless_their_partition_has_moved(start):
    """A hold takes ten times as long as a relayed request, so holding all first batches would decide the p99."""
    cluster = start(zones=("east", "east", "west"), leaders_per_class=3)
    # Partners change while the leaders register, which would count as a move of a topic that already exists.
    until(lambda: len(cluster.run(cluster.controller.watch_routes(0)).leaders) == 3, "all leaders have registered")
    cluster.create_topic(TOPIC, 3, {})
    leaders = cluster.leaders_of(TOPIC)
    moved, target = [number for number in range(3) if cluster.zones[cluster.node_of(leaders[number])] == "east"]

    def held_of_new_producers():
        errors = []
        cluster.await_routes()
        with patch.object(Switches, "hold", autospec=True, side_effect=Switches.hold) as hold:
            for zone in ("east", "west"):
                producer = Producer({"bootstrap.servers": cluster.bootstrap, "client.id": f"zone={zone}"})
                for number in range(3):
                    producer.produce(TOPIC, bytes(20_000), partition=number, on_delivery=lambda e, _: errors.append(e))
                assert producer.flush(30) == 0
        assert errors == [None] * 6
        return {(order.client[1], one.partition) for (_, order, one), _ in hold.call_args_list}

    assert not held_of_new_producers()
    cluster.move({(TOPIC, moved): leaders[target]})
    assert held_of_new_producers() == {("zone=east", (TOPIC, moved))}


def test_the_small_batches_of_many_producers_share_writes_to_a_ring(start):
    """Each producer has one batch in flight, which alone is too small for the relay."""
    cluster = start()
    cluster.create_topic(TOPIC, 1, {})
    node, sent = far_nodes(cluster)[0], []
    settings = {"bootstrap.servers": cluster.bootstrap, "client.id": f"zone={ZONES[node]}"}
    producers = [Producer(settings) for _ in range(30)]

    def has_relayed_half():
        for producer in producers:
            sent.append(b"%1000d" % len(sent))
            producer.produce(TOPIC, sent[-1])
        assert not any(producer.flush(30) for producer in producers)
        return relay_bytes(cluster, node)["sent", "ring"] > 500 * len(sent)

    until(has_relayed_half, "most batches use the ring")
    assert sorted(message.value() for message in whole_log(cluster.bootstrap, TOPIC, [0])) == sent
