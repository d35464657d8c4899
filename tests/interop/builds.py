"""Fetches and builds the Java and Go programs into ``target/``."""

import hashlib
import os
import shutil
import subprocess
from pathlib import Path

_HERE = Path(__file__).parent
_QUICK_START = ("-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
"""Most of these programs end before a better compiler would pay."""
_BUILD_S_MAX = 600


def classpath() -> str:
    folder = _HERE / "target" / "libraries"
    build_once(
        folder, [_HERE / "pom.xml"], "mvn", "-q", "-B", "dependency:copy-dependencies", f"-DoutputDirectory={folder}"
    )
    return str(folder / "*")


def java_command() -> list[str]:
    """Return a command that runs a class of ``java/``, whose name and arguments follow."""
    libraries = classpath()
    classes, sources = _HERE / "target" / "classes", sorted((_HERE / "java").glob("*.java"))
    javac = ("javac", "-cp", libraries, "-d", str(classes), *map(str, sources))
    build_once(classes, [_HERE / "pom.xml", *sources], *javac)
    return ["java", *_QUICK_START, "-cp", f"{classes}{os.pathsep}{libraries}"]


def go_program(package: str) -> str:
    """Return the executable of a package in ``go/``."""
    program = str(_HERE / "target" / f"go-{package}")
    command = ["go", "build", "-buildvcs=false", "-o", program, f"./{package}"]
    subprocess.run(command, cwd=_HERE / "go", timeout=_BUILD_S_MAX, check=True)
    return program


def build_once(folder: Path, sources: list[Path], *command: str) -> None:
    """Fill the folder, unless it was built from the same sources: continuous integration starts pytest once for each
    file."""
    digest = hashlib.sha256(b"".join(source.read_bytes() for source in sources)).hexdigest()
    if not (stamp := folder / f"built-from-{digest}").exists():
        shutil.rmtree(folder, ignore_errors=True)
        subprocess.run(command, cwd=_HERE, timeout=_BUILD_S_MAX, check=True)
        stamp.touch()
