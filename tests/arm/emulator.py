"""Provides conda-forge's Python for 64-bit Arm, with the locked aarch64 wheels, as a command that runs under qemu-user.

The emulator translates instructions and system calls for the host's kernel. It keeps the host's memory ordering and
page size, and its speed means nothing. Packages are only unpacked, so the host needs neither root nor a binfmt handler.
"""

import fcntl
import hashlib
import os
import platform
import shlex
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

from tests.ci.tree import ROOT

_TOOLS = ROOT / ".cache/arm"
_STAMP = _TOOLS / "inputs.sha256"
_QEMU = _TOOLS / "qemu-aarch64-static"
_SYSTEM = _TOOLS / "system"
_PYTHON_VERSION = sysconfig.get_python_version()
_PREFIX = _TOOLS / "python"
_PYTHON = _PREFIX / "bin/python"
_SITE = _PREFIX / f"lib/python{_PYTHON_VERSION}/site-packages"

_CPU = "neoverse-n1"
"""The core of AWS's Graviton2 and Ampere's Altra."""
_WHEEL_PLATFORM = "aarch64-manylinux_2_36"
"""Debian 12's C library."""
_TEST_PACKAGES = ("hypothesis", "kafka-python", "pytest", "pytest-asyncio", "pytest-timeout")
_RAY_PROGRAMS = ("gcs/gcs_server", "raylet/raylet")
_APT_SOURCES = (Path("/etc/apt/sources.list.d/debian.sources"), Path("/etc/apt/sources.list"))
"""Where Debian's images and Debian's installer name the archive. Other sources may have no packages for Arm."""
_UV = Path(sys.executable).with_name("uv")


class EmulatorError(Exception):
    """The emulator, or the programs that it runs, could not be installed."""


def missing() -> str:
    """Return why this machine cannot run the emulator, with the remedy, or an empty string."""
    is_debian = shutil.which("apt-get") and platform.freedesktop_os_release().get("VERSION_CODENAME") == "bookworm"
    if platform.machine() != "x86_64" or not is_debian:
        return "The Arm tests use Debian's emulator: run them on Debian 12 for x86-64, or run make test on Arm."
    if not any(sources.exists() for sources in _APT_SOURCES):
        return f"The Arm tests download Debian's packages: name Debian's archive in {_APT_SOURCES[0]}."
    if not shutil.which("micromamba"):
        return "The Arm tests take their Python from conda-forge: install micromamba."
    return "" if _UV.exists() else f"The Arm tests install wheels with uv: run '{sys.executable} -m pip install uv'."


def python() -> Path:
    """Return the command for the emulated Python. Install it first, if it is missing or outdated."""
    if reason := missing():
        raise EmulatorError(reason)
    _TOOLS.parent.mkdir(exist_ok=True)
    with _TOOLS.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # a concurrent run would delete the unfinished tools
        digest = _inputs_digest()
        if not _STAMP.exists() or _STAMP.read_text() != digest:
            _install()
            _STAMP.write_text(digest)
    return _PYTHON


def _install() -> None:
    print(f"Unpacking the emulator, and Python and the locked wheels for Arm, into {_TOOLS}.", flush=True)
    shutil.rmtree(_TOOLS, ignore_errors=True)
    _unpack_debian_packages()
    _install_python()
    _install_wheels()
    _write_launcher(_PYTHON, _PYTHON.with_name(f"python{_PYTHON_VERSION}"))
    for program in (_SITE / "ray/core/src/ray" / name for name in _RAY_PROGRAMS):
        _write_launcher(program, program.rename(program.with_suffix(".aarch64")))
    _cache_bytecode()


def _inputs_digest() -> str:
    """Return a hash of what the tools depend on. That includes their folder, because launchers have absolute paths."""
    files = (ROOT / "constraints.txt", ROOT / "pyproject.toml", Path(__file__))
    return hashlib.sha256(b"".join([bytes(_TOOLS), *(file.read_bytes() for file in files)])).hexdigest()


def _unpack_debian_packages() -> None:
    """Download with separate package lists and an empty package database, so that the host's remain unchanged."""
    state = _TOOLS / "apt"
    for name in ("lists", "archives"):
        (state / name / "partial").mkdir(parents=True)
    (state / "apt.conf").write_text(f"""
        #clear APT::Architectures;
        #clear APT::Update;
        APT {{ Architecture "arm64"; Architectures {{ "arm64"; "amd64"; }}; Install-Recommends "false"; }};
        Dir::Etc {{ sourcelist "{next(filter(Path.exists, _APT_SOURCES))}"; sourceparts "/dev/null"; }};
        Dir::State {{ lists "{state}/lists"; status "/dev/null"; }};
        Dir::Cache "{state}";
        Debug::NoLocking "true";
    """)
    for step in (
        ("update", "--error-on=any"),
        ("download", "qemu-user-static:amd64"),
        ("install", "--download-only", "libstdc++6"),
    ):
        _download("Debian's packages", ["apt-get", "-qq", "--config-file", state / "apt.conf", *step], state)
    for downloads, target in ((state, state), (state / "archives", _SYSTEM)):
        for package in downloads.glob("*.deb"):
            subprocess.run(["dpkg-deb", "--extract", package, target], check=True)
    (state / "usr/bin" / _QEMU.name).rename(_QEMU)
    shutil.rmtree(state)


def _install_python() -> None:
    command: list[str | Path] = ["micromamba", "create", "--quiet", "--yes", "--no-pyc", "--prefix", _PREFIX]
    command += ["--platform", "linux-aarch64", "--override-channels", "--channel", "conda-forge"]
    _download("Python for Arm", [*command, f"python={_PYTHON_VERSION}"], ROOT)
    _PYTHON.unlink()  # a link, which the launcher replaces


def _install_wheels() -> None:
    command: list[str | Path] = [_UV, "pip", "install", "--quiet", "--python", sys.executable, "--target", _SITE]
    command += ["--python-version", _PYTHON_VERSION, "--python-platform", _WHEEL_PLATFORM, "--only-binary", ":all:"]
    command += ["--constraint", "constraints.txt", "--requirement", "pyproject.toml"]
    command += ["--extra", "registry", "--extra", "tables", *_TEST_PACKAGES]
    _download("The locked wheels for Arm", command, ROOT)


def _cache_bytecode() -> None:
    """Import the server's modules once. Compiling them under emulation would use up its time limit for starting."""
    environment = os.environ | {"PYTHONPATH": str(ROOT), "PYTHONDONTWRITEBYTECODE": "", "RAYLOG_COMPILED": "0"}
    roles = [f"raylog.actors.{role}_actor" for role in ("controller", "gateway", "leader")]
    subprocess.run([_PYTHON, "-c", f"import raylog.cli.main, {', '.join(roles)}"], env=environment, check=True)


def _download(what: str, command: list[str | Path], folder: Path) -> None:
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    if done.returncode:
        raise EmulatorError(f"{done.stderr}{what} could not be downloaded: fix the error above, and try again.")


def _write_launcher(launcher: Path, program: Path) -> None:
    """Write a script that emulates ``program``. It passes its own path as ``argv[0]``, so that ``sys.executable`` is
    the script, and child processes are emulated too."""
    emulator = shlex.join([str(_QEMU), "-cpu", _CPU, "-L", str(_SYSTEM)])
    launcher.write_text(f'#!/bin/sh\nexec {emulator} -0 "$0" {shlex.quote(str(program))} "$@"\n')
    launcher.chmod(0o755)
