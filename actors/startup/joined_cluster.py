"""Starts and manages Raylog on an existing Ray cluster.

The roles run as detached actors across the nodes, so they outlive the command that starts them.
"""

import os
import signal
import socket
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raylog.actors.head_probe import exiting_without_head
from raylog.actors.nice_task import begin_in_thread
from raylog.actors.process.lasting_errors import raise_reported_refusal
from raylog.actors.ray_internals import (
    call_in_actor,
    gcs_responds,
    is_ray_client,
    local_head_address,
    print_ray_errors_to_stderr,
    rejects_credentials,
)
from raylog.actors.release import describe_foreign, is_foreign, refuse_foreign
from raylog.actors.settings import (
    CONTROLLER_NAME,
    GATEWAY_PREFIX,
    NAMESPACE,
    PLAINTEXT_ADVICE,
    SETTINGS_ADVICE,
    describe_missing,
    describe_plaintext,
    prepare_environment,
)
from raylog.actors.startup.deployment import (
    NO_CONTROLLER,
    Check,
    Step,
    ask_controller,
    check_store,
    clients_are_served,
    constructor_check,
    controller_status,
    first_line,
    registered_addresses,
    require_free_space,
    start_controller,
    wait_until_serving,
)
from raylog.actors.startup.ray_hook import use_cluster_tls, uses_tls
from raylog.model.config import Change, ClusterConfig, HostPort
from raylog.model.errors import AlreadyExistsError, InvalidError, NotFoundError, RetryError
from raylog.model.ray_head import HEAD_REMEDY
from raylog.model.runtime.clock import Clock, SystemClock, block
from raylog.model.security import CredentialAlteration
from raylog.model.settings.listener_settings import listeners_of
from raylog.version import RELEASE

if TYPE_CHECKING:
    from raylog.gateway.leaders.zone_traffic import ZoneBytes

ALREADY_RUNNING = (
    "Raylog is already running on this Ray cluster: inspect it with 'raylog status --address', or stop it with "
    "'raylog stop --address'."
)
_POLL_S = 0.2
_CONNECT_S_MAX = 5.0
_GCS_S_MAX = 10.0
"""How long a busy GCS may take to respond, before a command gives up."""
_ASK_S_MAX = 2.0
_RESTART_S_MAX = 300.0
"""How long to wait for the controller to return. Ray takes three minutes to declare a head node dead after a power
loss."""


class JoinedCluster:
    """A connection to an existing Ray cluster. Call ``connect`` first and ``leave`` last; Raylog keeps running
    afterwards. If Ray holds another release's deployment, the methods that would inspect it raise InvalidError."""

    def __init__(self, address: str, clock: Clock) -> None:
        """``address`` is the host:port of Ray's Global Control Service, or ``auto`` for this node's Ray cluster."""
        self._address = address
        self._clock = clock
        self._head: str | None = None
        """The address of the GCS, once it has responded."""
        self._run_dir: Path | None = None
        """The directory in which this node's roles report errors. Set by ``start``."""

    def connect(self) -> None:
        """Set up this process as one of Raylog's commands, and connect to Ray as ``join`` does."""
        prepare_environment(os.environ)
        use_cluster_tls(os.environ)
        print_ray_errors_to_stderr()
        self.join("give its address with --address HOST:PORT")

    def exiting_without_head(self) -> AbstractContextManager[None]:
        """Return a context in which the loss of the head ends this process. It is meant for commands."""
        return exiting_without_head(lambda: self._head, self._clock)

    def join(self, remedy: str) -> None:
        """Connect to Ray. Raises InvalidError if the head node does not respond or wants a token, or if there is no
        cluster at the address. ``remedy`` then tells the user how to choose another."""
        import ray

        try:
            self._require_head(remedy)
            ray.init(address=self._address, namespace=NAMESPACE, log_to_driver=False, configure_logging=False)
        except (OSError, ValueError, RuntimeError, ray.exceptions.RayError) as error:
            raise InvalidError(
                f"Cannot connect to a Ray cluster at '{self._address}' ({first_line(error)}): start one with 'raylog "
                f"ray start', or {remedy}."
            ) from error

    def _require_head(self, remedy: str) -> None:
        """Fail fast if the address is unreachable, because Ray itself would retry for minutes.

        Raises InvalidError if the address is malformed, if the head does not respond, or if authentication fails.
        """
        head = local_head_address() if self._address == "auto" else self._address
        if not head:
            return
        try:
            _connect(head)
            self._require_token(head)
            _require_gcs(head)
        except OSError as error:
            if self._address == "auto":
                raise InvalidError(
                    f"This machine's Ray cluster has its head at {head}, which is not responding "
                    f"({first_line(error)}): {HEAD_REMEDY}; if the cluster is no longer in use, run 'ray stop' here."
                ) from error
            raise InvalidError(
                f"Cannot connect to a Ray cluster at '{head}' ({first_line(error)}): if its head is lost, "
                f"{HEAD_REMEDY}; otherwise start a cluster with 'raylog ray start', or {remedy}."
            ) from error
        self._head = head

    def _require_token(self, head: str) -> None:
        if rejects_credentials(head, _CONNECT_S_MAX):
            raise InvalidError(
                f"Ray's authentication token for {head} is missing or wrong: put the cluster's token in "
                "~/.ray/auth_token or RAY_AUTH_TOKEN, and start this program with RAY_AUTH_MODE=token, or with "
                "RAY_AUTH_MODE=disabled if the cluster has no token."
            )

    def start(
        self,
        config: ClusterConfig,
        users: Sequence[CredentialAlteration],
        step: Step,
        check: Check,
        *,
        warn: Step | None = None,
    ) -> tuple[ClusterConfig, dict[str, HostPort]]:
        """Start Raylog with the SCRAM credentials in ``users``, and wait until every node serves clients.

        Returns the resolved configuration and each node's address. Raises AlreadyExistsError if Raylog is already
        running, InvalidError for bad input, CorruptError for damaged data, and RetryError on timeout.

        Warnings about full disks and missing Ray settings go to ``warn``, or else to ``step``.
        """
        from raylog.actors.shared_bucket import is_one_machine
        from raylog.actors.startup.wal_move import with_moved_wal

        warn = warn or step
        self.require_absent()
        resolved = replace(config, run_dir=config.run_dir or tempfile.mkdtemp(prefix="raylog-"))
        self._run_dir = Path(resolved.run_dir)
        self._run_dir.mkdir(parents=True, exist_ok=True)
        require_free_space(resolved, warn)
        step(f"checking the bucket {resolved.store}")
        # These run in threads, because the caller may run an event loop.
        resolved = begin_in_thread(lambda: with_moved_wal(resolved, warn), "wal-move").result()
        begin_in_thread(lambda: check_store(resolved, is_one_machine=is_one_machine()), "store-check").result()
        check()
        step("starting the controller, and gateways and leaders on every node")
        controller = start_controller(resolved, users, is_alone=False)
        check_constructor = constructor_check(controller)

        def check_both() -> None:
            check()
            check_constructor()

        try:
            addresses = self._wait_until_serving(controller, resolved, check_both)
        except RetryError:
            _warn_of_other_releases(controller, warn)  # such a node may be the only one with a leader's WAL
            raise
        _warn_of_other_releases(controller, warn)
        for warning in self._ray_warnings():
            warn(warning)
        return resolved, addresses

    def store_users(self, users: Sequence[CredentialAlteration]) -> None:
        """Store SCRAM credentials in the running deployment. Raises RetryError if its controller does not respond."""
        self._status_when(lambda _: True)
        ask_controller(self._controller(), "alter_credentials", list(users))

    def settings(self) -> ClusterConfig | None:
        """Return the running deployment's settings, or None if it is still starting."""
        from raylog.actors.launcher import current_settings

        return current_settings()

    def settings_when_started(self) -> ClusterConfig | None:
        """Wait until the controller responds, and return ``settings``. Raises RetryError on timeout."""
        self._status_when(lambda _: True)
        return self.settings()

    def bootstrap_servers(self) -> str:
        """Return the addresses that the first listener advertises, with commas between them. Waits until a broker has
        registered, and raises RetryError on timeout."""
        nodes = registered_addresses(self._status_when(lambda status: bool(status["brokers"])))
        listener = listeners_of(self.settings() or ClusterConfig())[0]
        return ",".join(sorted({str(listener.advertised_on(node, address)) for node, address in nodes.items()}))

    def _ray_warnings(self) -> list[str]:
        """Return a warning for each Ray setting that the nodes lack, followed by the remedy."""
        found = _ask_gateways(lambda gateway: call_in_actor(gateway, getattr, "missing_ray_settings", {}))
        by_node = {node: missing for each in found for node, missing in each.items()}
        warnings = []
        if sentences := describe_missing(by_node):
            warnings += [*(f"Warning: {sentence}" for sentence in sentences), SETTINGS_ADVICE]
        if sentence := describe_plaintext(by_node):
            warnings += [f"Warning: {sentence}", PLAINTEXT_ADVICE]
        return warnings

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
        raise RetryError(NO_CONTROLLER)

    @property
    def is_deployed(self) -> bool:
        """Whether Raylog is already running on this Ray cluster."""
        return self._controller() is not None

    def require_absent(self) -> None:
        """Raise AlreadyExistsError if Raylog is already running on this Ray cluster."""
        if self.is_deployed:
            raise AlreadyExistsError(ALREADY_RUNNING)

    def wait_until_serving(self, config: ClusterConfig) -> None:
        """Wait until every node of the running deployment serves clients. Raises RetryError on timeout."""
        self._wait_until_serving(self._controller(), config, self.check)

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
            raise RetryError(NO_CONTROLLER)
        return status

    def zone_bytes(self) -> "list[ZoneBytes]":
        """Return the bytes that the gateways have transferred since they started, by zone. Unresponsive gateways are
        omitted."""
        from raylog.gateway.leaders.zone_traffic import added_up

        responses = _ask_gateways(lambda gateway: gateway.zone_bytes.remote())
        return added_up([each for response in responses for each in response])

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
        """Shut down every running role gracefully, whichever release it runs. Raises UnflushedError at the end if
        acknowledged records may be only in a WAL."""
        from raylog.actors.startup.stopping import stop_foreign_roles, stop_roles

        if is_foreign():
            stop_foreign_roles(step)
        else:
            stop_roles(step, self.settings())

    def require_stoppable(self) -> None:
        """Raise NotFoundError if there is no deployment of any release."""
        if not is_foreign():
            self.check()

    def leave(self) -> None:
        import ray

        ray.shutdown()

    def _controller(self) -> Any:
        from raylog.actors.asking import find_actor

        refuse_foreign()
        return find_actor(CONTROLLER_NAME)


@contextmanager
def current_cluster() -> Iterator[JoinedCluster]:
    """Use the calling program's connection to Ray, or connect until the context exits if it has none. The program's
    Ray settings and signal handlers stay as they are. Raises InvalidError if Ray is unreachable."""
    import ray

    address = os.environ.get("RAY_ADDRESS") or "auto"
    if is_ray_client() or (not ray.is_initialized() and address.startswith("ray://")):
        raise InvalidError(
            "Raylog cannot be managed through Ray Client (ray://): run this program on a node of the cluster, for "
            "example with 'ray job submit'."
        )
    cluster = JoinedCluster(address, SystemClock())
    with ExitStack() as undo:
        if not ray.is_initialized():
            if threading.current_thread() is threading.main_thread():  # where ray.init replaces the handler
                undo.callback(signal.signal, signal.SIGTERM, signal.getsignal(signal.SIGTERM) or signal.SIG_DFL)
            cluster.join("call ray.init(address=...) first")
            undo.callback(cluster.leave)
        elif not gcs_responds(head := ray.get_runtime_context().gcs_address, _GCS_S_MAX):
            raise InvalidError(f"Ray's head at {head} is not responding: {HEAD_REMEDY}.")
        yield cluster


def apply_settings(cluster: JoinedCluster, changed: Change, step: Step, *, all_or_none: bool) -> None:
    """Apply changed settings to a running cluster, without restarting it.

    Changes that need a restart are reported and skipped. With ``all_or_none``, they raise InvalidError instead, and
    nothing is applied.
    """
    if changed.left:
        refused = InvalidError(
            "Raylog is already running on this Ray cluster, and these settings need a restart: "
            f"{', '.join(changed.left)}. Run 'raylog stop' first, or omit them."
        )
        if all_or_none:
            raise refused
        step(str(refused))
    if not changed.taken:
        return
    cluster.change_settings(changed.config, step)
    step(f"Raylog is already running on this Ray cluster. Applied new settings: {', '.join(changed.taken)}.")
    if "relay" in changed.taken:
        step(
            "Running nodes keep their relay setting: replace them, or run 'raylog drain NODE' and then 'raylog drain "
            "NODE --undo' for one at a time."
        )


def _warn_of_other_releases(controller: Any, warn: Step) -> None:
    for node, release in controller_status(controller).get("other_releases", {}).items():
        warn(f"Warning: {describe_foreign(node, release, RELEASE)}")


def _ask_gateways(call: Callable[[Any], Any]) -> list[Any]:
    """Make a Ray call to each gateway, and return the results that arrive in time."""
    from raylog.actors.asking import actor_names, find_actor, results_within

    gateways = [find_actor(name) for name in actor_names() if name.startswith(GATEWAY_PREFIX)]
    return list(results_within([call(gateway) for gateway in gateways if gateway is not None], _ASK_S_MAX).values())


def _require_gcs(address: str) -> None:
    if gcs_responds(address, _GCS_S_MAX):
        return
    from raylog.actors.startup.ray_tls import Handshake, shake_hands

    if not uses_tls(os.environ) and shake_hands(HostPort.parse(address), None) is Handshake.OTHER_AUTHORITY:
        raise InvalidError(
            f"Ray's head at {address} requires TLS, and this program has no certificate: give it the cluster's token "
            "in ~/.ray/auth_token or RAY_AUTH_TOKEN, and start it as the user of a running node, or with "
            "RAYLOG_RAY_TLS=1."
        )
    raise ConnectionError("no response from the Global Control Service")


def _connect(address: str) -> None:
    at = HostPort.parse(address)
    socket.create_connection((at.host, at.port), _CONNECT_S_MAX).close()
