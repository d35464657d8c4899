"""A local mirror of uv's Python builds, which has one build: a copy of the running Python."""

import json
import platform
import sys
import sysconfig
import tarfile
from pathlib import Path

_LEFT_OUT = {"__pycache__", "site-packages", "dist-packages", "test", "EXTERNALLY-MANAGED"}


def write_mirror(folder: Path) -> Path:
    """Write the build, and return the list of downloads for ``UV_PYTHON_DOWNLOADS_JSON_URL``.

    ``UV_PYTHON_INSTALL_MIRROR`` would not work, because uv knows the checksums of its own builds.
    """
    prefix, name = Path(sys.base_prefix), f"python{sysconfig.get_python_version()}"
    archive = folder / "python.tar.gz"
    with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
        for path in (*prefix.glob(f"*/{name}"), *prefix.glob("lib/*.so*")):
            tar.add(path, f"python/{path.relative_to(prefix)}", filter=_if_needed)
    build = {
        "name": "cpython",
        "arch": {"family": platform.machine(), "variant": None},
        "os": "linux",
        "libc": "gnu",
        **dict(zip(("major", "minor", "patch"), sys.version_info[:3], strict=True)),
        "url": archive.as_uri(),
    }
    downloads = folder / "downloads.json"
    downloads.write_text(json.dumps({"build": build}))
    return downloads


def _if_needed(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    return None if Path(member.name).name in _LEFT_OUT else member
