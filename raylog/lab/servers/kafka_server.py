"""Downloads Apache Kafka from Maven Central, and runs it as a single KRaft node. Settings keep Kafka's defaults, except
those that are unsuitable for a short experiment."""

import os
import re
import shutil
import subprocess
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from raylog.lab.ports import free_port
from raylog.lab.servers.server import Server, ServerError
from raylog.model.ids import uuid_text

_POM = Path(__file__).parent / "pom.xml"
_KAFKA = "kafka"
_DOWNLOAD_S_MAX = 900
_OWN_SETTINGS = {
    "process.roles": "broker,controller",
    "node.id": "1",
    "controller.listener.names": "CONTROLLER",
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "group.initial.rebalance.delay.ms": "0",
    # By default, files are deleted a minute later, which would compete with the next measurement for the disk.
    "log.segment.delete.delay.ms": "0",
}

_QUICK_SETTINGS = {
    # Fewer partitions mean fewer logs to recover after a kill.
    "offsets.topic.num.partitions": "5",
    "transaction.state.log.num.partitions": "5",
    # A killed broker is considered alive until its session times out.
    "broker.session.timeout.ms": "2000",
    "broker.heartbeat.interval.ms": "500",
}
_QUICK_OPTIONS = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")


def kafka_version() -> str:
    found = re.search(r"<kafka\.version>(.+?)</", _POM.read_text())
    assert found is not None, f"no version in {_POM}"
    return found[1]


def missing_tools(name: str = _KAFKA) -> str | None:
    """Return an error message if Java or Maven is missing, otherwise None. Maven is required only if the set of jars
    called ``name`` has not been downloaded yet."""
    needed = ("java",) if _libraries(name).exists() else ("java", "mvn")
    missing = [tool for tool in needed if shutil.which(tool) is None]
    if missing:
        return (
            f"Apache Kafka needs Java 25 and Maven; {' and '.join(missing)} cannot be found here, so install them "
            "first."
        )
    return None


def download() -> Path:
    """Return the folder with the Kafka broker's jars, downloading them on first use. Raises ServerError if the download
    fails."""
    return fetched(_KAFKA, _POM)


def fetched(name: str, pom: Path) -> Path:
    """Return the folder with the jars that the Maven project ``pom`` depends on, downloading them on first use.

    The project's ``kafka.version`` is set to the version of the lab's Kafka broker. Raises ServerError if the download
    fails.
    """
    folder = _libraries(name)
    if folder.exists():
        return folder
    partial = folder.with_name(f"{folder.name}.{os.getpid()}")
    wanted = (f"-Dkafka.version={kafka_version()}", f"-DoutputDirectory={partial}")
    command = ["mvn", "-q", "-B", "-f", str(pom), "dependency:copy-dependencies", *wanted]
    _run(command, f"Maven could not fetch {name} {kafka_version()}", _DOWNLOAD_S_MAX)
    partial.rename(folder)
    return folder


def _run(command: Sequence[str], failure: str, timeout_s: float | None = None) -> None:
    done = subprocess.run(command, capture_output=True, text=True, timeout=timeout_s, check=False)
    if done.returncode:
        raise ServerError(f"{failure}:\n{done.stdout}{done.stderr}")


def _libraries(name: str) -> Path:
    cache = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache"))
    return cache / "raylog" / f"{name}-{kafka_version()}"


@dataclass(kw_only=True)
class KafkaServer(Server):
    """Runs Apache Kafka locally as a new, empty cluster of one KRaft node."""

    name: str = "kafka"
    title: str = "Apache Kafka"
    libraries: Path
    """The folder with the broker's jars, as returned by ``download``."""
    heap: str = "1g"
    is_short_lived: bool = False
    """Tune for fast starts and restarts rather than throughput. The broker is killed on exit, because a clean shutdown
    can take 30 s."""
    settings: Mapping[str, str] = field(default_factory=dict)
    """Additional broker settings."""
    cluster_id: str = field(default_factory=lambda: uuid_text(uuid.uuid4()))

    def command(self) -> Sequence[str]:
        properties = self.folder / "server.properties"
        settings = {**_OWN_SETTINGS, **self._addresses(), "log.dirs": str(self.folder / "data")}
        if self.is_short_lived:
            settings |= _QUICK_SETTINGS
        settings |= self.settings
        properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        if not (self.folder / "data" / "meta.properties").exists():
            self._format(properties)
        return [*self._java(self.heap), "kafka.Kafka", str(properties)]

    def _leave(self) -> None:
        if self.is_short_lived:
            self.kill()
        super()._leave()

    def _addresses(self) -> dict[str, str]:
        """Return the settings that say where the node listens."""
        controller = free_port()
        return {
            "controller.quorum.voters": f"1@127.0.0.1:{controller}",
            "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://127.0.0.1:{controller}",
            "advertised.listeners": f"PLAINTEXT://{self.bootstrap}",
        }

    def _format(self, properties: Path) -> None:
        arguments = ("format", f"--cluster-id={self.cluster_id}", "-c", str(properties))
        _run([*self._java("256m"), "kafka.tools.StorageTool", *arguments], "Kafka could not format its folder")

    def _java(self, heap: str) -> list[str]:
        options = _QUICK_OPTIONS if self.is_short_lived else ()
        return ["java", f"-Xms{heap}", f"-Xmx{heap}", *options, "-cp", f"{self.libraries}/*"]


@dataclass(kw_only=True)
class ExportedKafka(KafkaServer):
    """A Kafka broker that serves the output of ``raylog export``, with the exported properties but on free ports."""

    logs: Path

    def _addresses(self) -> dict[str, str]:
        """Return addresses for the exported listeners, of which the first is for clients."""
        exported = re.search(r"^listeners=(.+)", (self.logs / "server.properties").read_text(), re.MULTILINE)
        assert exported is not None
        clients, *own = re.findall(r"(\w+)://", exported[1])
        at = {clients: self.bootstrap} | {name: f"127.0.0.1:{free_port()}" for name in own}
        return {
            "controller.quorum.voters": f"1@{at['CONTROLLER']}",
            "listeners": ",".join(f"{name}://{address}" for name, address in at.items()),
            "advertised.listeners": ",".join(f"{name}://{at[name]}" for name in at if name != "CONTROLLER"),
        }

    def command(self) -> Sequence[str]:
        settings = {**self._addresses(), "group.initial.rebalance.delay.ms": "0", **self.settings}
        overrides = [part for name, value in settings.items() for part in ("--override", f"{name}={value}")]
        return [*self._java(self.heap), "kafka.Kafka", str(self.logs / "server.properties"), *overrides]
