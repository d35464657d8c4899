"""A real ``raylog serve``, and clients of other languages built by their own tools; ``make interop`` runs this.

Every language is tried unless ``--languages`` names fewer; a chosen one whose tools are missing stops the run with a
sentence. What is fetched and built goes to ``target/`` and ``node/node_modules/``. Earlier releases of librdkafka count
as a language, and so does ``mixed``: the clients of ``default_clients.py``, which run the same scenarios together. The
scenarios of client libraries run on both the file WAL and the object WAL.
"""

import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from raylog.lab.ports import free_port
from raylog.lab.servers.kafka_server import KafkaServer, download
from tests.harness.built_in_registry import Api
from tests.harness.load import until
from tests.harness.serve import ServeProcess
from tests.interop import builds
from tests.interop.java_programs import JavaPrograms

_HERE = Path(__file__).parent
_TOOLS = {
    "kafka-topics": "org.apache.kafka.tools.TopicCommand",
    "kafka-acls": "org.apache.kafka.tools.AclCommand",
    "kafka-configs": "org.apache.kafka.tools.ConfigCommand",
    "kafka-consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "kafka-share-groups": "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
    "kafka-get-offsets": "org.apache.kafka.tools.GetOffsetShell",
    "kafka-delete-records": "org.apache.kafka.tools.DeleteRecordsCommand",
    "kafka-log-dirs": "org.apache.kafka.tools.LogDirsCommand",
    "kafka-reassign-partitions": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "kafka-leader-election": "org.apache.kafka.tools.LeaderElectionCommand",
    "kafka-broker-api-versions": "org.apache.kafka.tools.BrokerApiVersionsCommand",
    "kafka-producer-perf-test": "org.apache.kafka.tools.ProducerPerformance",
    "kafka-consumer-perf-test": "org.apache.kafka.tools.ConsumerPerformance",
    "kafka-metadata-quorum": "org.apache.kafka.tools.MetadataQuorumCommand",
    "kafka-features": "org.apache.kafka.tools.FeatureCommand",
    "kafka-client-metrics": "org.apache.kafka.tools.ClientMetricsCommand",
    "kafka-transactions": "org.apache.kafka.tools.TransactionsCommand",
    "kafka-verifiable-producer": "org.apache.kafka.tools.VerifiableProducer",
    "kafka-verifiable-consumer": "org.apache.kafka.tools.VerifiableConsumer",
}
_ENDING_WITH_ITS_JVM = {"kafka-verifiable-producer"}
"""It flushes in a shutdown hook."""

Tool = Callable[..., str]

_NEEDS = {
    "java": (("java", "javac", "mvn"), "Java 25 and Maven"),
    "go": (("go",), "Go 1.27 or newer"),
    "node": (("node", "npm"), "Node 26 or newer"),
    "librdkafka": ((), ""),  # librdkafka_releases.py finds or installs a Python for them
    "mixed": (("go", "kcat"), "Go 1.27 or newer, and kcat"),
}
Scenario = Callable[[str], object]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--languages", default=",".join(_NEEDS), help="the languages whose clients are tried, such as 'java,node'"
    )


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    chosen = config.getoption("--languages").split(",")
    unknown = set(chosen) - set(_NEEDS)
    if unknown:
        raise pytest.UsageError(f"--languages knows {', '.join(_NEEDS)}, not {', '.join(sorted(unknown))}.")
    for language in chosen:
        programs, package = _NEEDS[language]
        missing = [program for program in programs if shutil.which(program) is None]
        if missing:
            others = ",".join(other for other in chosen if other != language)
            raise pytest.UsageError(
                f"make interop needs '{missing[0]}' on the PATH: install {package} first, "
                f"or leave {language} out with: make interop ARGS='--languages {others}'"
            )
    own = [item for item in items if item.path.is_relative_to(_HERE)]
    left_out = [item for item in own if _language(item) not in chosen]
    config.hook.pytest_deselected(items=left_out)
    items[:] = [item for item in items if item not in left_out]
    for item in own:  # what is fetched, built and started first takes no test's time
        item.add_marker(pytest.mark.timeout(600, func_only=True))


def _language(item: pytest.Item) -> str:
    """Test modules are named for their language: ``test_java_tools.py``."""
    return item.path.stem.split("_")[1]


@pytest.fixture(scope="session")
def classpath() -> str:
    return builds.classpath()


@pytest.fixture(scope="session")
def java_command() -> list[str]:
    return builds.java_command()


@pytest.fixture(scope="session")
def java(java_command: list[str]) -> Iterator[Callable[..., str]]:
    """``java(name, *arguments)`` runs a class of ``java/`` or of Kafka, which must succeed, and returns what it
    printed."""
    programs = JavaPrograms(java_command)
    yield programs.run
    programs.close()


@pytest.fixture(scope="session")
def java_clients(java: Callable[..., str], bootstrap_on_each_wal: str) -> Scenario:
    return lambda name: java("Clients", bootstrap_on_each_wal, name)


@pytest.fixture(scope="session")
def go_test() -> Callable[..., str]:
    """``go_test(name, bootstrap)`` runs one test of ``go/``."""
    program = str(_HERE / "target" / "go-interop")
    _run(["go", "test", "-c", "-o", program, "."], cwd=_HERE / "go")
    return lambda name, bootstrap, registry="": _run(
        [program, "-test.v", "-test.run", f"^{name}$"],
        cwd=_HERE / "go",
        bootstrap=bootstrap,
        registry=registry,
        must_print="--- PASS",
    )


@pytest.fixture(scope="session")
def go_clients(go_test: Callable[..., str], bootstrap_on_each_wal: str) -> Scenario:
    return lambda name: go_test(name, bootstrap_on_each_wal)


@pytest.fixture(scope="session")
def node_test() -> Callable[..., str]:
    """``node_test(file, name, bootstrap)`` runs one test of ``node/``."""
    _run(["npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts"], cwd=_HERE / "node")
    return lambda file, name, bootstrap, registry="": _run(
        ["node", "--test", "--test-reporter=tap", "--test-name-pattern", f"^{name}$", file],
        cwd=_HERE / "node",
        bootstrap=bootstrap,
        registry=registry,
        must_print="# pass 1\n",
    )


@pytest.fixture(scope="session")
def node_clients(node_test: Callable[..., str], bootstrap_on_each_wal: str) -> Scenario:
    return lambda name: node_test("round_trips.test.js", name, bootstrap_on_each_wal)


def _run(command: list[str], *, cwd: Path, bootstrap: str = "", registry: str = "", must_print: str = "") -> str:
    """Run to the end, and return what was printed. A non-zero exit code, or nothing having run, fails the test."""
    done = subprocess.run(
        command,
        cwd=cwd,
        env={
            **os.environ,
            "RAYLOG_BOOTSTRAP": bootstrap,
            "RAYLOG_REGISTRY": registry,
            "KAFKAJS_NO_PARTITIONER_WARNING": "1",
        },
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    printed = f"{' '.join(command)}:\n{done.stdout}\n{done.stderr}"
    assert done.returncode == 0, printed
    assert must_print in done.stdout, printed
    return done.stdout + done.stderr


@pytest.fixture(scope="session")
def kafka() -> Iterator[KafkaServer]:
    """Apache Kafka itself, for all modules: each has topics and groups of its own."""
    share_state = {
        f"share.coordinator.state.topic.{name}": "1" for name in ("replication.factor", "min.isr", "num.partitions")
    }
    with KafkaServer(
        libraries=download(), heap="512m", is_short_lived=True, settings=share_state | {"group.share.enable": "true"}
    ) as server:
        yield server


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServeProcess]:
    """For all modules that need no other settings."""
    with _serving(tmp_path_factory) as server:
        yield server


@pytest.fixture(scope="session")
def bootstrap(server: ServeProcess) -> str:
    return server.bootstrap


@pytest.fixture(scope="session")
def object_bootstrap(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A server whose topics have an object WAL, as they do by default in a cloud."""
    with _serving(tmp_path_factory, "--default-wal", "object") as server:
        yield server.bootstrap


@pytest.fixture(scope="session", params=["file", "object"])
def bootstrap_on_each_wal(request: pytest.FixtureRequest) -> str:
    return request.getfixturevalue("bootstrap" if request.param == "file" else "object_bootstrap")


@pytest.fixture(scope="session")
def bootstrap_and_registry(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, str]]:
    """The address of a server with the built-in schema registry, and the registry's URL."""
    port = free_port()
    url = f"http://127.0.0.1:{port}"

    def is_serving() -> bool:
        with suppress(ConnectionError):
            return Api(url).get("/subjects") == []
        return False

    with _serving(tmp_path_factory, "--registry", "--registry-port", str(port)) as server:
        until(is_serving, "the registry serves")
        yield server.bootstrap, url


@contextmanager
def _serving(folders: pytest.TempPathFactory, *options: str) -> Iterator[ServeProcess]:
    folder = folders.mktemp("serve")
    server = ServeProcess(str(folder / "bucket"), folder, options)
    server.start()
    try:
        yield server
    finally:
        server.stop()


@pytest.fixture(scope="session")
def tool(java: Callable[..., str], java_command: list[str], bootstrap: str) -> Tool:
    """Runs one of Kafka's tools against the server, or against another one, and returns what it printed; it must
    succeed."""

    def run(name: str, *args: str, address_option: str = "--bootstrap-server", server: str = "") -> str:
        address = [address_option, server or bootstrap] if address_option else []
        if name in _ENDING_WITH_ITS_JVM:
            return _run([*java_command, _TOOLS[name], *address, *args], cwd=_HERE)
        return java(_TOOLS[name], *address, *args)

    return run
