"""Runs a node's schema registry (``raylog.registry``) as a child process of the node's first gateway.

The registry keeps no state and uses only that gateway, so it starts, drains and stops with it, and needs no actor.
"""

import asyncio
import gc
import os
import pickle
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Final

from raylog.actors.release import require_release
from raylog.actors.role import RoleSetup, set_up_role
from raylog.model.errors import RetryError
from raylog.model.runtime import system
from raylog.model.runtime.logs import fields
from raylog.model.settings.registry_settings import registry_address, registry_listener
from raylog.version import RELEASE

_POLL_S: Final = 0.5
_START_INTERVAL_S_MIN: Final = 5.0
_ALLOCATIONS_PER_COLLECTION: Final = 100_000
"""The number of allocations between runs of Python's garbage collector. Loading schemas creates many objects and no
cycles, so the default of 700 would waste time."""


def sockets_folder(setup: RoleSetup, node_port: int) -> Path:
    """Return the directory of the Unix sockets through which the schema registry connects to its gateway. It is named
    after the node's Kafka port, so that several nodes on one machine do not share it."""
    return setup.sockets_dir / str(node_port)


async def keep_registry(setup: RoleSetup, node_port: int) -> None:
    """Run the node's schema registry as a child process, and restart it whenever it exits, until cancelled."""
    while True:
        next_start_s = setup.clock.monotonic() + _START_INTERVAL_S_MIN
        process = _start(setup, node_port)
        try:
            while process.poll() is None:
                await setup.clock.sleep(_POLL_S)
        finally:
            with process:
                process.kill()
        setup.log.error("the schema registry exited, see registry.log", extra=fields(code=process.returncode))
        await setup.clock.sleep(max(0.0, next_start_s - setup.clock.monotonic()))


def _start(setup: RoleSetup, node_port: int) -> subprocess.Popen[bytes]:
    process = subprocess.Popen([sys.executable, "-P", "-m", __name__, RELEASE], stdin=subprocess.PIPE, bufsize=0)
    assert process.stdin is not None
    with suppress(BrokenPipeError):
        process.stdin.write(pickle.dumps((setup.config, setup.node_id, node_port)))
    return process


async def _serve(setup: RoleSetup, node_port: int) -> None:
    from raylog.protocol.transport.sockets import bound_socket
    from raylog.registry.metrics import RegistryMetrics
    from raylog.registry.server import RegistryServer

    asyncio.get_running_loop().add_reader(sys.stdin, os._exit, 0)  # the pipe closes when the gateway dies
    address, security = registry_address(setup.config, node_port), registry_listener(setup.config).security
    server = RegistryServer(
        sockets_folder(setup, node_port), security, setup.clock, setup.limits.registry, RegistryMetrics(setup.registry)
    )
    await server.run(bound_socket(address.host, address.port, reuse_port=False))


def main() -> None:
    import uvloop

    sys.modules.setdefault("hypothesis", None)  # type: ignore[arg-type]  # see ``actors.warm``
    gc.set_threshold(_ALLOCATIONS_PER_COLLECTION)
    system.raise_open_files_limit()
    config, node_id, node_port = pickle.load(sys.stdin.buffer)
    setup = set_up_role(config, "registry", node_id)
    try:
        require_release(sys.argv[1])
        uvloop.run(_serve(setup, node_port))
    except (OSError, ImportError, RetryError) as error:
        setup.log.error("the schema registry cannot start", extra=fields(error=error))
        sys.exit(1)


if __name__ == "__main__":
    main()
