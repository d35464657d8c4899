"""Builds and installs the wheel, and runs programs that must not see the sources."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from raylog.version import RELEASE

ROOT = Path(__file__).parents[2]
PIP = ("-m", "pip", "--disable-pip-version-check", "--quiet")
UV = (sys.executable, "-m", "uv", "--quiet")
_NOT_INHERITED = ("PYTHONPATH", "PYTHONDONTWRITEBYTECODE", "VIRTUAL_ENV", "PIP_CONSTRAINT", "UV_CONSTRAINT")


def environment(**variables: str) -> dict[str, str]:
    """Return a program's environment. Compiling takes minutes, so a build does so only if the test asks for it."""
    inherited = {name: value for name, value in os.environ.items() if name not in _NOT_INHERITED}
    return inherited | {"RAYLOG_COMPILED": "0"} | variables


def run(*command: str | Path, cwd: Path, **variables: str) -> str:
    """The output of a command that must succeed."""
    env = environment(**variables)
    done = subprocess.run(command, cwd=cwd, env=env, capture_output=True, text=True, timeout=800, check=False)
    assert done.returncode == 0, f"{command}:\n{done.stdout}\n{done.stderr}"
    return done.stdout


def tagged_copy(folder: Path) -> Path:
    """Commit the working tree to a new repository, with the release's tag."""
    for name in run("git", "ls-files", "--cached", "--others", "--exclude-standard", cwd=ROOT).splitlines():
        if (ROOT / name).exists():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, folder / name, follow_symlinks=False)
    git = ("git", "-c", "user.name=a", "-c", "user.email=a@example.com")
    for arguments in ("init", "add .", "commit --message=a", f"tag v{RELEASE}"):
        run(*git, *arguments.split(), cwd=folder, GIT_CONFIG_GLOBAL=os.devnull)
    return folder


def install(folder: Path, *arguments: str | Path) -> Path:
    """Create a virtual environment with the newest allowed versions of some packages, and return its Python."""
    python = folder / "bin/python"
    run(sys.executable, "-m", "venv", "--without-pip", folder, cwd=folder.parent)
    run(*UV, "pip", "install", "--python", python, *arguments, cwd=folder)
    return python


def build(folder: Path, sources: Path = ROOT, **variables: str) -> Path:
    """Build the source archive into the folder, and the wheel from that archive."""
    run(sys.executable, "-m", "build", "--installer=uv", "--outdir", folder, sources, cwd=folder, **variables)
    (wheel,) = folder.glob("raylog-*.whl")
    return wheel
