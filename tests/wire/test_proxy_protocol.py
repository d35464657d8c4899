"""A real client with TLS, behind a proxy that sends the PROXY header and the TLS greeting in one packet."""

import asyncio
import logging
import socket
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest
import trustme
from confluent_kafka import Consumer, KafkaException
from confluent_kafka.admin import AclBinding, AdminClient, NewPartitions, NewTopic

from tests.harness.cluster import InProcessCluster, running
from tests.harness.load import until

from .test_confluent import produce
from .test_security import VALUES, issue

pytestmark = pytest.mark.long


class Proxy:
    """Relays connections to the listener ``OUTSIDE``, and says that they come from ``host``."""

    def __init__(self, cluster: InProcessCluster, client: dict[str, Any]) -> None:
        self.cluster = cluster
        self.client = client
        self.host = "192.0.2.7"
        self._relays: list[Any] = []

    async def start(self, listening: socket.socket) -> None:
        self._server = await asyncio.start_server(self._relay, sock=listening)

    async def stop(self) -> None:
        self._server.close()
        await self.cluster.gateway().close()
        await asyncio.gather(*self._relays)

    async def _relay(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._relays.append(asyncio.current_task())
        header = f"PROXY TCP6 ::ffff:{self.host} ::1 4711 9093\r\n".encode()
        with closing(writer), suppress(OSError):
            responses, requests = await asyncio.open_connection("127.0.0.1", self.cluster.gateway().ports["OUTSIDE"])
            await asyncio.gather(copy(reader, requests, header), copy(responses, writer))


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, prefix: bytes = b"") -> None:
    with closing(writer), suppress(OSError):
        while (data := await reader.read(65536)) and not writer.is_closing():
            writer.write(prefix + data)
            prefix = b""


@pytest.fixture
def proxy(tmp_path: Path) -> Iterator[Proxy]:
    authority = trustme.CA()
    authority.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    issue(authority, tmp_path / "server.pem")
    listening = socket.create_server(("127.0.0.1", 0))
    address = f"127.0.0.1:{listening.getsockname()[1]}"
    settings = {
        "listeners": "INSIDE://127.0.0.1:9092,OUTSIDE://127.0.0.1:9093",
        "advertised.listeners": f"OUTSIDE://{address}",
        "listener.security.protocol.map": "INSIDE:PLAINTEXT,OUTSIDE:SSL",
        "listener.name.outside.ssl.keystore.location": str(tmp_path / "server.pem"),
        "listener.name.outside.raylog.load.balancer": "true",
        "listener.name.outside.raylog.proxy.sources": "127.0.0.1",
        "allow.everyone.if.no.acl.found": "true",
        "group.initial.rebalance.delay.ms": "0",
    }
    client = {"bootstrap.servers": address, "security.protocol": "SSL", "ssl.ca.location": str(tmp_path / "ca.pem")}
    with listening, running(tmp_path, broker_configs=settings) as cluster:
        proxy = Proxy(cluster, client | {"log_level": 0})
        cluster.run(proxy.start(listening))
        yield proxy
        cluster.run(proxy.stop())


def test_a_group_member_has_the_real_clients_host_after_a_kill(proxy: Proxy) -> None:
    produce(proxy.cluster, "events", VALUES, **proxy.client)
    proxy.cluster.kill_gateway()
    with closing(Consumer(proxy.client | {"group.id": "g", "auto.offset.reset": "earliest"})) as consumer:
        consumer.subscribe(["events"])
        until(lambda: (record := consumer.poll(0.05)) is not None and not record.error(), "a record")
        admin = AdminClient(proxy.client)
        (member,) = admin.describe_consumer_groups(["g"])["g"].result().members
    assert member.host == "/192.0.2.7"


def test_acls_and_logs_see_the_real_client(proxy: Proxy, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "raylog")
    admin = AdminClient(proxy.client)
    acl = AclBinding("TOPIC", "mine", "LITERAL", "User:ANONYMOUS", proxy.host, "ALL", "ALLOW")
    admin.create_acls([acl])[acl].result()
    admin.create_topics([NewTopic("mine")])["mine"].result()
    assert "mine" in admin.list_topics(timeout=30).topics
    proxy.host = "192.0.2.8"
    other = AdminClient(proxy.client)
    with pytest.raises(KafkaException, match="AUTHORIZATION_FAILED"):
        other.create_partitions([NewPartitions("mine", 20)])["mine"].result()
    assert any("192.0.2.8:4711" in str(vars(record)) for record in caplog.records)


@pytest.mark.parametrize("sent", [b"PROXY UNKNOWN\r\n", b"PROXY UNKNOWN\r\nnot TLS at all", b"no header"])
def test_health_checks_and_failed_handshakes_only_close_their_connection(proxy: Proxy, sent: bytes) -> None:
    with socket.create_connection(("127.0.0.1", proxy.cluster.gateway().ports["OUTSIDE"])) as check, suppress(OSError):
        check.sendall(sent)
        check.shutdown(socket.SHUT_WR)
        while check.recv(100):
            pass
    assert AdminClient(proxy.client).list_topics(timeout=30).brokers
