"""Manages one host: its disk, its processes and ssh access. The operating system holds all of this state, so any local
process can query it."""

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

import psutil

from raylog.compiled import CHECKOUT_FOLDER, FINDER
from raylog.lab.faults import cut_power
from tests.hosts import network
from tests.hosts.enclosure import folder

USER = "ubuntu"
PROJECT = Path(__file__).parents[2]
_BOOT = Path(__file__).with_name("boot.sh")
_SSHD_S_MAX = 60
"""sshd starts slowly on a busy machine."""
_SSH_CONFIG = """\
Host *
  User {user}
  IdentityFile {key}
  StrictHostKeyChecking no
  UserKnownHostsFile /dev/null
  LogLevel ERROR
  ConnectTimeout 10
"""


class HostError(Exception):
    """A command failed on a host, or the host did not start."""


def prepare(sources: Path = PROJECT) -> None:
    """Set up what the hosts share: their names, and the operator's key that makes ``ssh n1`` work."""
    for shared in ("nfs", "pycache"):
        (folder() / shared).mkdir()
        (folder() / shared).chmod(0o777)
    copy_project(folder() / "project", sources)
    if FINDER.binaries:  # git ignores them, and a benchmark's nodes must run the build that its report names
        shutil.copytree(sources / CHECKOUT_FOLDER, folder() / "project" / CHECKOUT_FOLDER)
    key = folder() / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)], check=True)
    names = "".join(f"{address} {name}\n" for name, address in network.ADDRESSES.items())
    (folder() / "hosts").write_text(f"127.0.0.1 localhost\n{names}", encoding="utf-8")
    (folder() / "ssh_config").write_text(_SSH_CONFIG.format(user=USER, key=key), encoding="utf-8")
    for own, system in (("hosts", "/etc/hosts"), ("ssh_config", "/etc/ssh/ssh_config")):
        subprocess.run(["mount", "--bind", str(folder() / own), system], check=True)


def copy_project(target: Path, sources: Path = PROJECT) -> None:
    """Copy the project's current sources, so that the originals can be edited during a run."""
    listed = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.run(listed, cwd=sources, capture_output=True, check=True).stdout
    copied = ["rsync", "-a", "--from0", "--files-from=-", "--ignore-missing-args", f"{sources}/", str(target)]
    subprocess.run(copied, input=names, check=True)


def start(name: str, visible: Sequence[Path] = ()) -> None:
    """Start a host with its existing disk contents, and wait for its sshd. It can also read the folders ``visible``."""
    disk = folder() / name
    disk.mkdir(exist_ok=True)
    namespaces = ("unshare", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child")
    network.plug(name)
    boot = [str(_BOOT), name, str(disk), *_folders(visible)]
    with (folder() / f"{name}.log").open("ab") as log:
        subprocess.run(
            ["setsid", "--fork", *network.inside(name), *namespaces, *boot],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            check=True,
        )
    deadline = time.monotonic() + _SSHD_S_MAX
    while subprocess.run(["ssh", name, "true"], capture_output=True, check=False).returncode:
        if time.monotonic() > deadline:
            raise TimeoutError(f"{name} does not start; {log.name} says why.")
        time.sleep(0.1)


def run(name: str, command: str, *, check: bool = True, timeout_s: float = 300) -> str:
    """Run a command line on a host by ssh, and return what it prints. Raises HostError if it fails, unless ``check`` is
    false."""
    done = subprocess.run(
        ["ssh", name, command],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=timeout_s,
        check=False,
    )
    if check and done.returncode:
        raise HostError(f"'{command}' has ended with {done.returncode} on {name}:\n{done.stdout}")
    return done.stdout


def freeze(name: str) -> None:
    """Suspend all of a host's processes. Its kernel still responds on the network."""
    for _ in range(3):  # repeat to catch processes that were started in the meantime
        for process in processes(name):
            with suppress(psutil.NoSuchProcess):
                process.suspend()


def thaw(name: str) -> None:
    for process in processes(name):
        with suppress(psutil.NoSuchProcess):
            process.resume()


def kill(name: str) -> None:
    """Kill all of a host's processes together. Its kernel still responds on the network."""
    cut_power(processes(name))


def power_off(name: str) -> None:
    """Disconnect a host and then kill its processes, so that its peers are not notified."""
    network.unplug(name)
    kill(name)


def processes(name: str) -> list[psutil.Process]:
    """Return all processes in the host's network namespace."""
    wanted = os.stat(f"/run/netns/{name}").st_ino
    return [process for process in psutil.process_iter() if _network_of(process) == wanted]


def find(names: Iterable[str], *titles: str) -> list[psutil.Process]:
    """Return the hosts' processes that have one of these names or titles, or run such a script. There must be one."""
    found = []
    for process in (process for name in names for process in processes(name)):
        with suppress(psutil.Error):
            if any(Path(word).name.startswith(titles) for word in process.cmdline()[:6] if "=" not in word):
                found.append(process)
    assert found, f"{names} run none of {titles}"
    return found


def runs(name: str, program: str) -> bool:
    """Return whether a host runs a process with this name."""
    for process in processes(name):
        with suppress(psutil.NoSuchProcess):
            if process.name() == program:
                return True
    return False


def titles(name: str) -> list[str]:
    """Return the titles of a host's processes."""
    found = []
    for process in processes(name):
        with suppress(psutil.Error):
            found.append((process.cmdline() or [""])[0])
    return found


def _network_of(process: psutil.Process) -> int:
    try:
        return os.stat(f"/proc/{process.pid}/ns/net").st_ino
    except OSError:  # the process has exited
        return 0


def _folders(others: Sequence[Path]) -> Sequence[str]:
    """Return the folders that a host can see: the project, its virtual environment, Python and the others."""
    project = folder() / "project"
    paths = [path for path in (Path(sys.base_prefix), *others) if not path.is_relative_to("/usr")] + [Path(sys.prefix)]
    for path in paths:
        if path.is_relative_to(PROJECT):  # its mount point
            (project / path.relative_to(PROJECT)).mkdir(parents=True, exist_ok=True)
    return [f"{project}:{PROJECT}", *(f"{path}:{path}" for path in paths)]
