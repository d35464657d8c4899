"""Runs the Java programs that have their own Maven project in this folder, such as Spark and Iceberg's REST catalog."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

JAVA = ("java", "-Xmx1g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
"""These programs run too briefly to gain from the optimising compiler."""
_HERE = Path(__file__).parent
_OPENED = ("java.lang", "java.lang.invoke", "java.nio", "java.util", "sun.nio.ch", "sun.util.calendar")
"""The packages whose internals Spark uses."""


def classpath(program: str) -> str:
    libraries = _HERE / "target" / program
    fetch = ["mvn", "-q", "-B", "dependency:copy-dependencies", f"-DoutputDirectory={libraries}"]
    subprocess.run(fetch, cwd=_HERE / program, check=True)
    return f"{libraries}{os.sep}*"


@contextmanager
def serving(folder: Path, *command: str) -> Iterator[str]:
    """Run a server that prints its port, and yield its address."""
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None
        try:
            yield f"http://127.0.0.1:{int(server.stdout.readline())}"
        finally:
            server.kill()


def serving_rest_catalog(folder: Path) -> AbstractContextManager[str]:
    program = str(_HERE / "iceberg" / "RestCatalog.java")
    return serving(folder, *JAVA, "-cp", classpath("iceberg"), program, f"{folder}/warehouse")


def spark_command(program: Path) -> list[str]:
    opened = [f"--add-opens=java.base/{name}=ALL-UNNAMED" for name in _OPENED]
    unsafe = "--sun-misc-unsafe-memory-access=allow"  # for the Arrow in Iceberg's reader
    return [*JAVA, *opened, unsafe, "-cp", classpath("spark"), str(program)]
