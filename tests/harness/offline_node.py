"""Stand-ins for sudo, pip and uv, with which a cluster file's setup commands run quickly and without a registry.

A wheel is a list of the files that it was built from. tests/package/test_cluster_file.py uses the real pip and uv.
"""

import shutil
import sys
from pathlib import Path
from sysconfig import get_python_version

_RECORD = 'echo "$(basename "$0") $*" >>~/calls'
_PIP = f"""{_RECORD}
if [ "$1" = wheel ]; then
    [ -e pyproject.toml ]
    files=$(find . -type f | cut -c 3- | sort)
    mkdir .wheel
    echo "$files" >".wheel/raylog-$(echo "$files" | cksum | tr ' ' -).whl"
elif [ "$4" != uv ]; then
    cp "${{4%[[]*}}" ~/installed
    install -D raylog/version.py ~/venv/lib/python{get_python_version()}/site-packages/raylog/version.py
fi
"""
_PYTHON = f"""
[ "$1 $2" = "-m venv" ] || exec {sys.executable} "$@"
cp -R ~/new-venv/bin "$3"
"""
_UV = f"""{_RECORD}
rm -rf ~/venv
cp -R ~/new-venv ~/venv
"""


def prepare(home: Path, *, real_pip: bool = False) -> None:
    """Install the stand-ins in a node's home folder. Its PATH must start with ``~/bin``."""
    write_script(home / "bin/sudo", _RECORD)
    if not real_pip:
        write_script(home / "bin/python3", _PYTHON)
        programs = {"pip": _PIP, "uv": _UV, "ray": _RECORD, "python": _RECORD, f"python{get_python_version()}": _RECORD}
        for name, script in programs.items():
            write_script(home / "new-venv/bin" / name, script)


def provide_programs(home: Path, *names: str) -> None:
    """Give the node's future environment these programs of this one."""
    for name in names:
        shutil.copy(Path(sys.executable).with_name(name), home / "new-venv/bin")


def write_script(path: Path, script: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh -e\n{script}\n", encoding="utf-8")
    path.chmod(0o755)


def calls(home: Path) -> str:
    return (home / "calls").read_text(encoding="utf-8")


def builds(home: Path) -> int:
    return calls(home).count("pip wheel")


def installed(home: Path) -> list[str]:
    """Return the files from which the installed wheel was built."""
    return (home / "installed").read_text(encoding="utf-8").splitlines()
