"""Stand-ins for sudo and pip, with which a cluster file's setup commands run quickly and without a registry.

A wheel is a list of the files that it was built from. tests/package/test_cluster_file.py uses the real pip.
"""

from pathlib import Path

_SUDO = 'echo "sudo $*" >>~/calls'
_PIP = """
echo "pip $*" >>~/calls
if [ "$1" = wheel ]; then
    [ "$HATCH_BUILD_HOOKS_ENABLE" = 1 ]
    [ -e pyproject.toml ]
    files=$(find . -type f | cut -c 3- | sort)
    mkdir .wheel
    echo "$files" >".wheel/raylog-$(echo "$files" | cksum | tr ' ' -).whl"
else
    cp "${4%[[]*}" ~/installed
fi
"""


def prepare(home: Path, *, real_pip: bool = False) -> None:
    """Install the stand-ins in a node's home folder. Its PATH must start with ``~/bin``."""
    for name, script in ({"bin/sudo": _SUDO} | ({} if real_pip else {"venv/bin/pip": _PIP})).items():
        (home / name).parent.mkdir(parents=True)
        (home / name).write_text(f"#!/bin/sh -e\n{script}\n", encoding="utf-8")
        (home / name).chmod(0o755)


def calls(home: Path) -> str:
    return (home / "calls").read_text(encoding="utf-8")


def builds(home: Path) -> int:
    return calls(home).count("pip wheel")


def installed(home: Path) -> list[str]:
    """Return the files from which the installed wheel was built."""
    return (home / "installed").read_text(encoding="utf-8").splitlines()
