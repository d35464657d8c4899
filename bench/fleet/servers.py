"""The servers of the benchmark, all with TLS, SCRAM and an authoriser, and the source trees from which Raylog runs."""

import struct
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

import psutil
import trustme
from confluent_kafka import TopicCollection
from confluent_kafka.admin import NewTopic
from cryptography.hazmat.primitives import serialization

from bench.fleet.wire import PARTITIONS, Topic
from bench.harness.servers import PASSWORD, USER, KafkaServer, SecuredServer, ServerError, secured_settings
from raylog.compiled import CHECKOUT_FOLDER
from raylog.lab.command import last_line
from raylog.lab.ports import free_port
from tests.released.sources import ROOT, extract_server

GATEWAY, LEADERS, BROKER = "gateway", "leaders", "broker"
LEADER_PROCESSES: Final = 2
_TIMEOUT_S: Final = 120.0


@dataclass(kw_only=True)
class Raylog(SecuredServer):
    """One gateway and its leader processes, which run the sources in ``tree`` with this program's Python."""

    tree: Path
    is_compiled: bool
    store_query: str = "?latency=s3-standard"
    options: tuple[str, ...] = ("--console=", "--gateways=1", f"--leaders={LEADER_PROCESSES}", "--spares=0")

    def command(self) -> Sequence[str]:
        config = self.folder / "raylog.toml"
        config.write_text('[broker]\n"auto.leader.rebalance.enable" = false\n')  # a move would disturb a measurement
        return [*_in_tree(self.tree, is_compiled=self.is_compiled), *super().command(), f"--config={config}"]

    def role_seconds(self) -> dict[str, float]:
        """Return each role's cumulative CPU time. Ray, the controller and compaction jobs are left out."""
        return {role: sum(map(_cpu_s, pids)) for role, pids in self.pids.items()}

    def memory_bytes(self) -> int:
        return self.resident_bytes_of("Gateway")

    @cached_property
    def pids(self) -> dict[str, list[int]]:
        """The processes of each role. They exist once topics and groups do."""
        pids = {GATEWAY: list(self.cpu_seconds_of("Gateway")), LEADERS: list(self.cpu_seconds_of("Leader"))}
        binaries = (self.tree / CHECKOUT_FOLDER).resolve()
        for pid in (*pids[GATEWAY], *pids[LEADERS]):
            folders = {Path(mapped.path).parent for mapped in psutil.Process(pid).memory_maps()}
            assert (binaries in folders) == self.is_compiled, f"Process {pid} does not run the code of {self.tree}."
        return pids


@dataclass(kw_only=True)
class Kafka(KafkaServer):
    def stop(self) -> None:
        self.kill()

    def role_seconds(self) -> dict[str, float]:
        """Return the broker's cumulative CPU time without that of the JIT compiler."""
        jit_ns = sum(int((thread / "schedstat").read_text().split()[0]) for thread in self._compilers)
        return {BROKER: _cpu_s(self.pids[BROKER][0]) - jit_ns / 1e9}

    def memory_bytes(self) -> int:
        """Return the size of the live heap."""
        command = ["jcmd", str(self.pids[BROKER][0]), "GC.class_histogram"]
        return int(subprocess.run(command, capture_output=True, check=True).stdout.split()[-1])

    @cached_property
    def pids(self) -> dict[str, list[int]]:
        return {BROKER: [self.processes()[0].pid]}

    @cached_property
    def _compilers(self) -> list[Path]:
        threads = Path(f"/proc/{self.pids[BROKER][0]}/task").iterdir()
        return [thread for thread in threads if "CompilerThre" in (thread / "comm").read_text()]

    def command(self) -> Sequence[str]:
        authority, keystore, issuer = self.folder / "ca.pem", self.folder / "server.pem", trustme.CA()
        issuer.cert_pem.write_to_path(str(authority))
        issued = issuer.issue_cert("127.0.0.1")
        key = serialization.load_pem_private_key(issued.private_key_pem.bytes(), None).private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        keystore.write_bytes(key + issued.cert_chain_pems[0].bytes())
        self.client_settings = secured_settings(authority)
        self.settings = {
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": str(keystore),
            "sasl.enabled.mechanisms": "SCRAM-SHA-256",
            "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config": (
                "org.apache.kafka.common.security.scram.ScramLoginModule required;"
            ),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": f"User:{USER};User:ANONYMOUS",
            "socket.listen.backlog.size": "1024",
        }
        return super().command()

    def _addresses(self) -> dict[str, str]:
        controller, listeners = free_port(), f"SASL_SSL://{self.bootstrap},PLAINTEXT://127.0.0.1:{free_port()}"
        return {
            "controller.quorum.voters": f"1@127.0.0.1:{controller}",
            "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map": "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        }

    def _format(self, properties: Path) -> None:
        tool = [*self._java("256m"), "-XX:TieredStopAtLevel=1", "kafka.tools.StorageTool", "format"]
        user = f"--add-scram=SCRAM-SHA-256=[name={USER},password={PASSWORD}]"
        command = [*tool, f"--cluster-id={self.cluster_id}", "-c", str(properties), user]
        subprocess.run(command, capture_output=True, check=True)


Server = Raylog | Kafka


def create_topics(server: Server, count: int) -> list[Topic]:
    """Create topics, and wait until all their partitions have leaders."""
    admin, names = server.admin(), [f"fleet-{number:03}" for number in range(count)]
    for created in admin.create_topics([NewTopic(name, PARTITIONS) for name in names]).values():
        created.result(_TIMEOUT_S)
    deadline = time.monotonic() + _TIMEOUT_S
    while True:
        known = admin.list_topics(timeout=_TIMEOUT_S).topics
        if all(name in known and all(part.leader >= 0 for part in known[name].partitions.values()) for name in names):
            break
        assert time.monotonic() < deadline, f"Partitions of {server.title} have no leader after {_TIMEOUT_S:.0f} s."
        time.sleep(0.5)
    described = admin.describe_topics(TopicCollection(names))
    ids = {name: described[name].result(_TIMEOUT_S).topic_id for name in names}
    return [
        Topic(name, struct.pack(">qq", uuid.get_most_significant_bits(), uuid.get_least_significant_bits()))
        for name, uuid in ids.items()
    ]


def source_tree(version: str, *, is_compiled: bool) -> Path:
    """Return the folder with a version's sources. A commit is extracted into the cache, and compiled on first use.

    Raises ServerError if a work tree should be compiled but is not.
    """
    tree = Path(version).resolve()
    if not (tree / "raylog").is_dir():
        tree = _extracted(version)
        if is_compiled and _why_interpreted(tree):
            subprocess.run([*_in_tree(tree, is_compiled=False), sys.executable, "compile_modules.py"], check=False)
    if is_compiled and (reason := _why_interpreted(tree)):
        raise ServerError(f"{tree} is not compiled: run 'make compile' there, or pass --interpreted.\n{reason}")
    return tree


def _extracted(commit: str) -> Path:
    command = ["git", "rev-parse", "--verify", "--short=8", f"{commit}^{{commit}}"]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if found.returncode:
        raise ServerError(f"'{commit}' is neither a work tree of Raylog nor a commit in this clone's history.")
    tree = ROOT / ".cache" / "commits" / found.stdout.strip()
    if not tree.exists():
        tree.parent.mkdir(parents=True, exist_ok=True)
        partial = Path(mkdtemp(dir=tree.parent))
        extract_server(commit, partial)
        partial.rename(tree)
    return tree.resolve()


def _why_interpreted(tree: Path) -> str | None:
    command = [*_in_tree(tree, is_compiled=True), sys.executable, "-c", "import raylog"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    return last_line(done.stderr) if done.returncode else None


def _in_tree(tree: Path, *, is_compiled: bool) -> list[str]:
    """Return the prefix of a command that uses a tree's sources. Ray's workers also import from the working folder."""
    return ["env", "-C", str(tree), f"PYTHONPATH={tree}", f"RAYLOG_COMPILED={'required' if is_compiled else 0}"]


def _cpu_s(pid: int) -> float:
    """Read Linux's CPU clock of another process, which is more precise than the ticks that psutil reports."""
    try:
        return time.clock_gettime(~pid << 3 | 2)
    except OSError:
        raise ServerError(f"The server's process {pid} has exited.") from None
