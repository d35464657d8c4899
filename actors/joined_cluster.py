"""Starts and manages Raylog on an existing Ray cluster.

The roles run as detached actors across the nodes, so they outlive the command that starts them.
"""

import os
import socket
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raylog.actors.deployment import (
    RESTARTING,
    Check,
    Step,
    ask_controller,
    check_store,
    clients_are_served,
    controller_status,
    first_line,
    registered_addresses,
    require_free_space,
    start_controller,
    wait_until_serving,
)
from raylog.actors.lasting_errors import raise_reported_refusal
from raylog.actors.ray_internals import local_head_address, print_ray_errors_to_stderr
from raylog.actors.settings import CONTROLLER_NAME, GATEWAY_PREFIX, NAMESPACE, prepare_environment
from raylog.model.config import ClusterConfig, HostPort
from raylog.model.errors import AlreadyExistsError, InvalidError, NotFoundError, RetryError
from raylog.model.runtime.clock import Clock, block
from raylog.model.security import CredentialAlteration

if TYPE_CHECKING:
    from raylog.gateway.leaders.zone_traffic import ZoneBytes

_POLL_S = 0.2
_CONNECT_S_MAX = 5.0
_ASK_S_MAX = 2.0
_RESTART_S_MAX = 300.0
"""How long to wait for the controller to return. Ray takes three minutes to declare a head node dead after a power
loss."""


class JoinedCluster:
    """A connection to an existing Ray cluster. Call ``connect`` first and ``leave`` last; Raylog keeps running
    afterwards."""

    def __init__(self, address: str, clock: Clock) -> None:
        """``address`` is the host:port of Ray's Global Control Service, or ``auto`` for this node's Ray cluster."""
        self._address = address
        self._clock = clock
        self._run_dir: Path | None = None
        """The directory in which this node's roles report errors. Set by ``start``."""

    def connect(self) -> None:
        """Connect to Ray. Raises InvalidError if there is no cluster at the address, or its head node does not
        respond."""
        prepare_environment(os.environ)
        import ray

        print_ray_errors_to_stderr()
        try:
            self._require_listener()
            ray.init(address=self._address, namespace=NAMESPACE, log_to_driver=False, configure_logging=False)
        except (OSError, ValueError, RuntimeError, ray.exceptions.RayError) as error:
            raise InvalidError(
                f"Cannot connect to a Ray cluster at '{self._address}' ({first_line(error)}): start one with 'raylog "
                "ray start', or give its address with --address HOST:PORT."
            ) from error

    def _require_listener(self) -> None:
        """Fail fast if the address is unreachable, because Ray itself would retry for minutes.

        Raises OSError if nothing listens there. Raises InvalidError if the address is malformed, or if it is ``auto``
        and the head node is unavailable.
        """
        if self._address != "auto":
            _connect(self._address)
        elif head := local_head_address():
            try:
                _connect(head)
            except OSError as error:
                raise InvalidError(
                    f"This machine's Ray cluster has its head at {head}, which is not responding "
                    f"({first_line(error)}): restart the head, or stop Ray on this machine with 'ray stop'."
                ) from error

    def start(
        self, config: ClusterConfig, users: Sequence[CredentialAlteration], step: Step, check: Check
    ) -> tuple[ClusterConfig, dict[str, HostPort]]:
        """Start Raylog, wait until every node serves clients, and then store the SCRAM credentials in ``users``.

        Returns the resolved configuration and each node's address. Raises AlreadyExistsError if Raylog is already
        running, InvalidError for bad input, CorruptError for damaged data, and RetryError on timeout.
        """
        self.require_absent()
        resolved = replace(config, run_dir=config.run_dir or tempfile.mkdtemp(prefix="raylog-"))
        self._run_dir = Path(resolved.run_dir)
        self._run_dir.mkdir(parents=True, exist_ok=True)
        require_free_space(resolved, step)
        step(f"checking the bucket {resolved.store}")
        check_store(resolved)
        check()
        step("starting the controller, and gateways and leaders on every node")
        controller = start_controller(resolved, is_alone=False)
        addresses = self._wait_until_serving(controller, resolved, check)
        if users:
            ask_controller(controller, "alter_credentials", list(users))
        return resolved, addresses

    def settings(self) -> ClusterConfig | None:
        """Return the running deployment's settings, or None if it is still starting or was started by an earlier Raylog
        release."""
        from raylog.actors.launcher import current_settings

        return current_settings()

    def change_settings(self, config: ClusterConfig, step: Step) -> None:
        """Apply new settings to the running deployment, restarting only the controller.

        ``config`` must be derived from the current settings (see ``raylog.model.config``). Raises InvalidError if it
        omits a WAL class that topics still use, and RetryError if the controller does not respond.
        """
        import ray

        from raylog.actors.launcher import replace_settings

        before = self._status_when(lambda _: True)
        controller = self._controller()
        ask_controller(controller, "check_wal_classes", tuple(config.wal))
        step("restarting the controller with the new settings")
        replace_settings(config)
        start_again: Any = ray.kill
        start_again(controller, no_restart=False)
        self._status_when(lambda status: status["metadata"]["epoch"] > before["metadata"]["epoch"])

    def _status_when(self, is_reached: Callable[[dict[str, Any]], bool]) -> dict[str, Any]:
        deadline = self._clock.monotonic() + _RESTART_S_MAX
        while self._clock.monotonic() < deadline:
            self.check()
            status = controller_status(self._controller())
            if status and is_reached(status):
                return status
            block(_POLL_S)
        raise RetryError(RESTARTING)

    @property
    def is_deployed(self) -> bool:
        """Whether Raylog is already running on this Ray cluster."""
        return self._controller() is not None

    def require_absent(self) -> None:
        """Raise AlreadyExistsError if Raylog is already running on this Ray cluster."""
        if self.is_deployed:
            raise AlreadyExistsError(
                "Raylog is already running on this Ray cluster: inspect it with 'raylog status --address', or stop "
                "it with 'raylog stop --address'."
            )

    def _wait_until_serving(self, controller: Any, config: ClusterConfig, check: Check) -> dict[str, HostPort]:
        status = wait_until_serving(
            controller,
            self._clock,
            check,
            lambda status: all(
                clients_are_served(HostPort.parse(node["address"]), config)
                for node in status["nodes"]
                if not node["draining"]
            ),
            _POLL_S,
            config.run_dir,
            "on each node show why, and 'raylog stop' shuts it down",
        )
        return registered_addresses(status)

    def status(self) -> dict[str, Any]:
        """Return the controller's status.

        Raises NotFoundError if Raylog is not running, and RetryError if the controller does not respond.
        """
        self.check()
        status = controller_status(self._controller())
        if not status:
            raise RetryError(RESTARTING)
        return status

    def zone_bytes(self) -> "list[ZoneBytes]":
        """Return the bytes that the gateways have transferred since they started, by zone. Unresponsive gateways are
        omitted."""
        from ray.util import list_named_actors

        from raylog.actors.asking import find_actor, results_within
        from raylog.gateway.leaders.zone_traffic import added_up

        gateways = [find_actor(name) for name in list_named_actors() if name.startswith(GATEWAY_PREFIX)]
        asked = [gateway.zone_bytes.remote() for gateway in gateways if gateway is not None]
        return added_up([each for answer in results_within(asked, _ASK_S_MAX).values() for each in answer])

    def drain(self, node: str, *, drain: bool) -> None:
        """Start draining a node, or cancel its drain if ``drain`` is False. The call is idempotent, and does not wait
        for the drain to finish.

        Raises InvalidError if the change is impossible, NotFoundError if Raylog is not running, and RetryError if the
        controller does not respond.
        """
        self.check()
        ask_controller(self._controller(), "drain_node", node, drain=drain)

    def check(self) -> None:
        """Check that Raylog is still running on this Ray cluster.

        Raises RefusedDeploymentError if it shut down because it must not use its bucket, and NotFoundError if it is not
        running for any other reason.
        """
        if self._controller() is None:
            if self._run_dir is not None:
                raise_reported_refusal(self._run_dir)
            raise NotFoundError(
                "Raylog is not running on this Ray cluster: start it with 'raylog start --address ADDRESS'."
            )

    def stop(self, step: Step) -> None:
        """Shut down every running role gracefully."""
        from raylog.actors.launcher import close_roles

        close_roles(step)

    def leave(self) -> None:
        import ray

        ray.shutdown()

    def _controller(self) -> Any:
        from raylog.actors.asking import find_actor

        return find_actor(CONTROLLER_NAME)


def _connect(address: str) -> None:
    at = HostPort.parse(address)
    socket.create_connection((at.host, at.port), _CONNECT_S_MAX).close()
