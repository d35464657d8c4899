"""The guest kernel's NFS server, and three clients that each have their own network, session and caches.

One process can use the mounts of all clients, so an in-process cluster sees what separate machines would.
"""

import fcntl
import itertools
import os
import re
import shlex
import struct
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

TOOLS_VARIABLE = "RAYLOG_NFS_TOOLS"
"""Set only in the guest: the folder of the unpacked packages."""

_ADDRESS = "192.0.2.1"
_CLIENTS = {"one": "192.0.2.11", "two": "192.0.2.12", "three": "192.0.2.13"}
_EXPORT = Path("/run/export")
_MOUNT_OPTIONS = f"hard,timeo=600,retrans=2,noresvport,nosharecache,addr={_ADDRESS}"
_GRACE_S = 10
"""How long a restarted server waits for its clients to reclaim their open files. Linux allows no less."""
_EXT4_IOC_SHUTDOWN = 0x8004587D
_EXT4_GOING_FLAGS_NOLOGFLUSH = 2


@dataclass(frozen=True, slots=True)
class Mount:
    """One client's view of an exported folder."""

    client: str
    path: Path

    def calls(self) -> Counter[str]:
        """Return the kernel's count of each NFS call on this mount."""
        return Counter({name: int(n) for name, n in re.findall(r"^\s+([A-Z_]+): (\d+)", self._statistics(), re.M)})

    def read_bytes(self) -> int:
        """Return the bytes that came from the server, as opposed to the client's cache."""
        return self._byte_counters()[4]

    def written_bytes(self) -> int:
        return self._byte_counters()[5]

    def _byte_counters(self) -> list[int]:
        return [int(word) for word in re.findall(r"bytes:(.*)", self._statistics())[0].split()]

    def _statistics(self) -> str:
        devices = Path("/proc/self/mountstats").read_text().split("\ndevice ")
        return next(device for device in devices if f" mounted on {self.path} " in device)


class NfsServer:
    def __init__(self, shell: subprocess.Popen[str]) -> None:
        """``shell`` runs all commands. A new child would hang in closing its inherited files on a silent mount."""
        self._shell = shell
        self._folder_numbers = itertools.count()
        self._mounts: list[Mount] = []

    def start(self) -> None:
        tools = shlex.quote(os.environ[TOOLS_VARIABLE])
        self._run(
            f"export PATH=$PATH:{tools}/usr/sbin:{tools}/sbin",
            f"export LD_LIBRARY_PATH={tools}/usr/lib/x86_64-linux-gnu:{tools}/lib/x86_64-linux-gnu",
            f"ip address add {_ADDRESS}/32 dev lo",
            f"mkdir -p {_EXPORT} /run/rpcbind /var/lib/nfs/v4recovery",
            "touch /var/lib/nfs/etab /var/lib/nfs/rmtab",
            r"printf 'root:x:0:0::/run:/bin/sh\n_rpc:x:1:1::/run:/bin/false\n' >/run/passwd",  # rpcbind's user
            "mount --bind /run/passwd /etc/passwd",
            "mount -t nfsd nfsd /proc/fs/nfsd",
            f"echo {1 << 20} >/proc/fs/nfsd/max_block_size",
            "rpcbind",
            "rpc.mountd",
        )
        for client, address in _CLIENTS.items():
            self._run(
                f"ip netns add {client}",
                f"ip link add name {client} up type veth peer name eth0 netns {client}",
                f"ip -n {client} address add {address}/24 dev eth0",
                f"ip -n {client} link set eth0 up",
                f"ip -n {client} link set lo up",
                f"ip route add {address} dev {client}",
            )
        self._serve()
        self._run("echo Y >/proc/fs/nfsd/v4_end_grace")

    def mount(self, options: str = "vers=4.1", *, clients: int = 2, delegates: bool = True) -> list[Mount]:
        """Mount a new, empty folder on each client. Linux's server grants delegations by default, unlike EFS."""
        Path("/proc/sys/fs/leases-enable").write_text(str(int(delegates)))
        folder = _EXPORT / str(next(self._folder_numbers))
        folder.mkdir()
        mounts = [Mount(client, Path("/run/mounts", client, folder.name)) for client in list(_CLIENTS)[:clients]]
        for mount in mounts:
            mount.path.mkdir(parents=True)
            if "vers=3" in options:
                source, of_version = str(folder), "nolock,mountproto=tcp"
            else:
                source, of_version = f"/{folder.name}", f"clientaddr={_CLIENTS[mount.client]}"
            command = f"mount -i -t nfs -o {_MOUNT_OPTIONS},{of_version},{options} {_ADDRESS}:{source} {mount.path}"
            # NFS 4 identifies a client by its host name.
            named = f"echo {mount.client} >/proc/sys/kernel/hostname && {command}"
            self._run(f"nsenter --net=/run/netns/{mount.client} unshare --uts sh -c '{named}'")
            self._mounts.append(mount)
        return mounts

    def unmount_all(self) -> None:
        while self._mounts:
            self._run(f"umount -i --lazy {self._mounts.pop().path}")

    def has_delegated(self, file: Path) -> bool:
        return bool(re.search(rf"DELEG .*:{file.stat().st_ino} ", Path("/proc/locks").read_text()))

    @contextmanager
    def unreachable_from(self, *mounts: Mount) -> Iterator[None]:
        """Drop all packets of these mounts' clients until the block ends. Their file calls hang meanwhile."""
        self._run(*(f"tc -n {mount.client} qdisc add dev eth0 root netem loss 100%" for mount in mounts))
        try:
            yield
        finally:
            self._run(*(f"tc -n {mount.client} qdisc del dev eth0 root" for mount in mounts))

    def crash_and_restart(self) -> None:
        """Lose all sessions and unsynced writes, as in a power failure. Clients then reclaim their open files."""
        self._run("rpc.nfsd 0", "exportfs -ua", "exportfs -f")
        fd = os.open(_EXPORT, os.O_RDONLY)
        try:
            fcntl.ioctl(fd, _EXT4_IOC_SHUTDOWN, struct.pack("I", _EXT4_GOING_FLAGS_NOLOGFLUSH))
        finally:
            os.close(fd)
        self._run(f"umount {_EXPORT}")
        self._serve()

    def _serve(self) -> None:
        self._run(
            f"mount /dev/ubda {_EXPORT}",
            f"exportfs -i -o rw,sync,insecure,no_root_squash,no_subtree_check,fsid=0 192.0.2.0/24:{_EXPORT}",
            f"rpc.nfsd --grace-time {_GRACE_S} 8",
            "echo Y >/proc/fs/lockd/nlm_end_grace",  # no client has NFS 3 locks to reclaim
        )

    def _run(self, *commands: str) -> None:
        for command in commands:
            print(f"{{ {command}; }} </dev/null >/run/command.log 2>&1; echo $?", file=self._shell.stdin, flush=True)
            assert self._shell.stdout.readline() == "0\n", f"{command}: {Path('/run/command.log').read_text()}"
