"""Imitates other systems and builds of Python on Linux, by hiding the calls that they lack.

``conda`` is conda-forge's Python on Linux. ``macos`` hides every Linux-only call and /proc, and adds F_FULLFSYNC. It
shows that the fallbacks work together, but not how macOS's kernel behaves.
"""

import errno
import fcntl
import importlib.util
import os
import select
import selectors  # noqa: F401  (the standard library and psutil choose their calls on import, and must see the real system)
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from types import ModuleType
from unittest.mock import patch

import psutil  # noqa: F401

import raylog

F_FULLFSYNC = 51
_ROOT = Path(__file__).parents[2]
_MODULE = "raylog.model.runtime.system"

_MISSING_IN_CONDA = {
    os: ["memfd_create", "MFD_CLOEXEC", "MFD_ALLOW_SEALING", "pidfd_open", "RWF_NOWAIT"],
    fcntl: ["F_ADD_SEALS", "F_GET_SEALS", "F_SEAL_SEAL", "F_SEAL_SHRINK", "F_SEAL_GROW"],
}
MISSING = {
    "native": {},
    "conda": _MISSING_IN_CONDA,
    "macos": _MISSING_IN_CONDA
    | {
        os: [
            *_MISSING_IN_CONDA[os],
            *("O_DIRECT", "O_TMPFILE", "fdatasync", "posix_fadvise", "posix_fallocate", "sched_getaffinity"),
        ],
        select: ["epoll", "POLLRDHUP"],
        socket: ["TCP_KEEPIDLE", "TCP_INFO"],
        time: ["CLOCK_BOOTTIME"],
    },
}


def imitate(name: str, set_attribute: Callable[..., None], delete_attribute: Callable[..., None]) -> ModuleType:
    """Patch the standard library to imitate ``name``, and return a fresh import of ``raylog.model.runtime.system``."""
    spec = importlib.util.spec_from_file_location(_MODULE, Path(raylog.__file__).parent / "model/runtime/system.py")
    spec.loader.exec_module(importlib.util.module_from_spec(spec))  # its own imports see the real system
    for module, attributes in MISSING[name].items():
        for attribute in attributes:
            if hasattr(module, attribute):
                delete_attribute(module, attribute)
    if name == "macos":  # process_cpu_count is built on sched_getaffinity, if that exists
        set_attribute(os, "process_cpu_count", os.cpu_count)
    if name == "macos" and not hasattr(fcntl, "F_FULLFSYNC"):
        real_fcntl, real_fsync = fcntl.fcntl, os.fsync
        set_attribute(fcntl, "F_FULLFSYNC", F_FULLFSYNC)
        set_attribute(
            fcntl,
            "fcntl",
            lambda fd, command, *rest: real_fsync(fd) if command == F_FULLFSYNC else real_fcntl(fd, command, *rest),
        )
    system = importlib.util.module_from_spec(spec)
    with patch.object(sys, "platform", "darwin" if name == "macos" else sys.platform):
        spec.loader.exec_module(system)
    return system


def environment(name: str, folder: Path) -> dict[str, str]:
    """Return the environment variables that make every Python process imitate the system ``name``.

    Each such process creates the file ``PID.imitates`` in ``folder``.
    """
    folder.mkdir()
    (folder / "sitecustomize.py").write_text(
        f"from tests.harness.other_systems import imitate_in_process\nimitate_in_process({name!r}, {str(folder)!r})\n"
    )
    return {"PYTHONPATH": os.pathsep.join([str(folder), str(_ROOT)])}


def imitate_in_process(name: str, folder: str) -> None:
    sys.modules[_MODULE] = imitate(name, setattr, delattr)
    if name == "macos":
        sys.addaudithook(_hide_proc)
    Path(folder, f"{os.getpid()}.imitates").touch()


def _hide_proc(event: str, arguments: tuple[object, ...]) -> None:
    """Hide /proc from Raylog's own code. Ray and psutil need it here."""
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith("/proc"):
        frame = sys._getframe(1)
        while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith("pathlib"):
            frame = frame.f_back
        if frame.f_globals.get("__name__", "").startswith("raylog."):
            raise FileNotFoundError(errno.ENOENT, "macOS has no /proc", arguments[0])
