"""Docker Compose accepts the Compose file, and its commands and settings work together as plain processes."""

import json
import re
import subprocess
from contextlib import closing
from pathlib import Path
from urllib.request import urlopen

import pytest
from confluent_kafka.admin import AdminClient

from raylog.cli.cluster_options import cluster_config
from raylog.model.settings.listener_settings import listeners_of
from tests.containers.processes import ServiceProcesses
from tests.deploy.manifests import DEPLOY, REPOSITORY, Document
from tests.harness.built_in_registry import Api
from tests.harness.load import until
from tests.harness.round_trip import consume, produce


@pytest.fixture(scope="module")
def services() -> dict[str, Document]:
    command = ["docker-compose", "--file", DEPLOY / "compose" / "compose.yaml", "config", "--format=json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return json.loads(done.stdout)["services"]


def test_the_images_are_raylogs_and_the_tested_s3_server(services: dict[str, Document]) -> None:
    for name in ("raylog", "console"):
        assert services[name]["build"] == {"context": str(REPOSITORY), "dockerfile": "deploy/Dockerfile"}
    version = subprocess.run(["weed", "version"], capture_output=True, text=True, check=True).stdout
    assert services["s3"]["image"].rpartition(":")[2] in version.split()


def test_ports_are_published_unchanged_and_only_on_loopback(services: dict[str, Document]) -> None:
    ports = {(p["host_ip"], int(p["published"]), p["target"]) for each in services.values() for p in each["ports"]}
    assert ports == {("127.0.0.1", port, port) for port in (8080, 8081, 8333, 9092, 9404)}


def test_the_documented_docker_run_provides_both_advertised_addresses() -> None:
    page = (REPOSITORY / "docs/guides/single-machine.md").read_text().replace("\\\n", "")
    server, client = re.findall(r"^docker run .*--network kafka .*", page, re.MULTILINE)
    ((source, target),) = re.findall(r'-v "\$PWD/([^:]+):([^:]+)', server)
    assert f"--config {target}" in server
    containers, host = listeners_of(cluster_config(REPOSITORY / source, None, joins=False, store="s3://unused"))
    assert containers.bind.host == host.bind.host == "0.0.0.0"
    assert f"-p {host.advertised}:{host.bind.port} " in server
    assert f"--name {containers.advertised.host} " in server
    assert f"-b {containers.advertised}" in client


def started_registry(address: str) -> Api:
    """Wait for the registry, which the service's health check does not cover."""
    registry = Api(f"http://{address}")

    def responds() -> bool:
        try:
            return registry.send("GET", "/subjects")[0] == 200
        except ConnectionError:
            return False

    until(responds, "the registry responds", looks=3000)
    return registry


@pytest.mark.timeout(600)
def test_the_services_serve_the_host_and_containers_through_a_kill(
    services: dict[str, Document], tmp_path: Path
) -> None:
    with closing(ServiceProcesses(services, tmp_path)) as processes:
        processes.up("console")
        addresses = [processes.local(address) for address in ("127.0.0.1:9092", "raylog:29092")]
        values = [b"%d" % number * 500 for number in range(1000)]
        for address in addresses:
            brokers = AdminClient({"bootstrap.servers": address, "log_level": 0}).list_topics(timeout=60).brokers
            assert {f"{broker.host}:{broker.port}" for broker in brokers.values()} == {address}
            produce(address, "orders", values)
        with urlopen(processes.local("http://console:8080/api/topics")) as response:
            assert '"orders"' in response.read().decode()
        registry = started_registry(processes.local("127.0.0.1:8081"))
        schema_id = registry.register("orders-value", '"string"')
        with urlopen(processes.local("http://console:8080/api/schemas")) as response:
            assert '"orders-value"' in response.read().decode()

        processes.close()
        processes.up("raylog")
        for address in addresses:
            assert consume(address, "orders", 2 * len(values)) == 2 * values
        registry = started_registry(processes.local("raylog:8081"))
        assert registry.get(f"/schemas/ids/{schema_id}")["schema"] == '"string"'
