"""Two gateways of one node share their reads over a unix socket, also after one of them has been killed."""

from pathlib import Path

import pytest
from confluent_kafka import Producer

from raylog.client.node_metrics import read_samples
from raylog.model.errors import RetryError
from tests.harness.load import until
from tests.harness.round_trip import consume
from tests.harness.serve import ServeProcess

pytestmark = pytest.mark.long

VALUES = [b"%04d" % number * 250 for number in range(40)]
_SHARED_BYTES = "raylog_gateway_peer_read_bytes_total"


def metric(server: ServeProcess, name: str) -> float:
    samples = read_samples(f"http://127.0.0.1:{server.metrics_port}/metrics")
    return sum(sample.value for sample in samples if sample.name == name)


def are_connected(server: ServeProcess) -> bool:
    try:
        return metric(server, "raylog_gateway_peers") == 2
    except RetryError:  # the gateway that serves the metrics is starting
        return False


def test_two_gateways_of_a_node_share_their_reads(start_serve, moto_s3: str, tmp_path: Path) -> None:
    config = tmp_path / "raylog.toml"
    config.write_text('rack = "east"\n[limits.leader]\ntail_cache_bytes = 1\n')
    options = ("--gateways", "2", "--wal", "object=object:?interval_ms=10", "--config", str(config))
    server = start_serve(moto_s3, *options)
    until(lambda: are_connected(server), "the gateways are connected")
    producer = Producer({"bootstrap.servers": server.bootstrap, "log_level": 0})
    for value in VALUES:
        producer.produce("shared", value, partition=0)
        assert producer.flush(60) == 0  # a slot for each, so that both gateways own some

    def consume_shared_reads() -> None:
        """A gateway publishes its counters once a second."""
        before = metric(server, _SHARED_BYTES)
        assert consume(server.bootstrap, "shared", len(VALUES)) == VALUES
        until(lambda: metric(server, _SHARED_BYTES) > before, "the gateways report shared reads")

    for _ in range(3):
        consume_shared_reads()
    assert metric(server, "raylog_gateway_peer_read_fallbacks_total") == 0

    killed = server.processes("GatewayActor")[-1]
    killed.kill()
    until(lambda: len(set(server.processes("GatewayActor")) - {killed}) == 2, "Ray restarts the gateway")
    until(lambda: are_connected(server), "the gateways are connected again")
    consume_shared_reads()
