"""Runs a command without a route to the outside, and fails if it sends a packet to another machine.

    python -m tests.harness.offline make test-cluster

The command gets its own network, processes and folder for Ray. Its default routes and its name server lead to a TUN
device, from which this program reads and discards each packet. Programs therefore behave as on a connected machine.
Ray finds the machine's address by connecting a UDP socket to 8.8.8.8, which only consults the routing table.

Needs Linux, iproute2, and either root or user namespaces.
"""

import fcntl
import os
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

OFFLINE = (sys.executable, "-m", "tests.harness.offline")
ADDRESS = "198.51.100.2"
NAME_SERVER = "192.0.2.53"

_UNSHARE = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
_NETWORK = f"""\
link set lo up
link set outside up
address add {ADDRESS}/32 dev outside
route add default dev outside
"""
_NETWORK_V6 = """\
address add 2001:db8:1::2/128 dev outside nodad
route add ::/0 dev outside
"""
_TUNSETIFF, _TUN_WITHOUT_HEADER = 0x400454CA, 0x1001
_KERNEL_PROTOCOLS = (0, 58)
"""IPv6 listener reports and router solicitations, which the kernel multicasts on any new device."""


def run_offline(*command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*OFFLINE, *command], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )


def _enter(command: Sequence[str]) -> None:
    user = () if os.geteuid() == 0 else ("--map-root-user",)
    os.execvp("setpriv", ["setpriv", "--pdeathsig", "KILL", *_UNSHARE, *user, *OFFLINE, "--inside", *command])


def _watch(command: Sequence[str], folder: Path) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", b"outside", _TUN_WITHOUT_HEADER))
    network = _NETWORK + (_NETWORK_V6 if Path("/proc/net/if_inet6").exists() else "")
    tools = {"PATH": f"{os.environ['PATH']}:/usr/sbin:/sbin"}
    subprocess.run(["ip", "-batch", "-"], input=network, text=True, env=tools, check=True)
    # A resolver or proxy on the loopback interface would hide an attempt.
    (folder / "resolv.conf").write_text(f"nameserver {NAME_SERVER}\noptions timeout:1 attempts:1\n")
    (folder / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files dns\n")
    (folder / "hosts").write_text(f"127.0.0.1 localhost\n::1 localhost\n{ADDRESS} {os.uname().nodename}\n")
    for file in folder.iterdir():
        subprocess.run(["mount", "--bind", file, f"/etc/{file.name}"], check=True)
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    child = os.posix_spawnp(command[0], command, environment | {"RAY_TMPDIR": str(folder)})
    while (ended := os.wait())[0] != child:  # as process 1, this also reaps orphans
        pass
    attempts = dict(_packets(device))
    for destination, payload in attempts.items():
        print(f"A packet was sent to {destination}: {payload!r}", file=sys.stderr)
    return os.waitstatus_to_exitcode(ended[1]) or int(bool(attempts))


def _packets(device: int) -> Iterator[tuple[str, bytes]]:
    """Yield the destination and the first bytes of each queued packet."""
    with suppress(BlockingIOError):
        while packet := os.read(device, 65536):
            if packet[0] >> 4 == 4:
                address, payload = ip_address(packet[16:20]), packet[(packet[0] & 15) * 4 :]
            else:
                address, payload = ip_address(packet[24:40]), packet[40:]
                if address.is_multicast and packet[6] in _KERNEL_PROTOCOLS:
                    continue
            yield f"{address} port {int.from_bytes(payload[2:4])}", payload[:100]


if __name__ == "__main__":
    if sys.argv[1:2] != ["--inside"]:
        _enter(sys.argv[1:] or sys.exit(__doc__))
    assert os.getpid() == 1, "only the new namespaces may be changed"
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as own:
        sys.exit(_watch(sys.argv[2:], Path(own)))
