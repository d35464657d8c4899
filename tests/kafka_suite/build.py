"""Downloads Kafka's compiled tests and builds the adapter, into ``.cache/kafka-suite``."""

import fcntl
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.ci.tree import ROOT
from tests.interop.builds import build_once
from tests.kafka_suite.lists import CLASSES_FILE, SuiteClass

CACHE = ROOT / ".cache" / "kafka-suite"
_JAVA = Path(__file__).parent / "java"
_POM = _JAVA / "pom.xml"
_JARS, _ADAPTER, _PATCHED, _INDEX = (CACHE / name for name in ("jars", "adapter", "patched", "index"))
JAVA = (
    *("java", "-XX:+UseSerialGC", "-XX:+UnlockDiagnosticVMOptions"),
    # The optimising compiler costs more CPU time than it saves, except in the cryptography of the tests with TLS.
    f"-XX:CompilerDirectivesFile={_JAVA / 'compiler.json'}",
    # Verification would load the Kerberos libraries, to which the SASL tests refer without using them.
    "-XX:-BytecodeVerificationRemote",
)


def classpath(*, on_kafka: bool) -> str:
    """Return the class path of a worker, after building what is missing or out of date."""
    sources = sorted(_JAVA.glob("*.java"))
    plain = os.pathsep.join(map(str, (_ADAPTER, _JAVA / "resources", _JARS / "*")))
    javac = ("javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", str(_JARS / "*"), "-d", str(_ADAPTER))
    maven = ("mvn", "-q", "-B", "-f", str(_POM), "dependency:copy-dependencies", f"-DoutputDirectory={_JARS}")
    with _locked():
        build_once(_JARS, [_POM], *maven)
        build_once(_ADAPTER, [_POM, *sources], *javac, *map(str, sources))
        build_once(_PATCHED, [_POM, *sources], *JAVA, "-cp", plain, "Patch", str(_PATCHED))
    return plain if on_kafka else f"{_PATCHED}{os.pathsep}{plain}"


def method_names(classes: Sequence[SuiteClass]) -> list[str]:
    """Return the names of the test methods in the listed classes."""
    file = _INDEX / "methods.txt"
    command = (*JAVA, "-cp", classpath(on_kafka=True), "Index", str(file), *(each.java_name for each in classes))
    with _locked():
        build_once(_INDEX, [_POM, CLASSES_FILE], *command)
    return file.read_text().split()


@contextmanager
def _locked() -> Iterator[None]:
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
