"""Startup steps shared by embedded and existing Ray clusters: checking the bucket and disks, starting and querying the
controller, and waiting until clients are served.

The command line imports this module, so slow imports are deferred until they are needed.
"""

import logging
import socket
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from raylog.actors import ray_internals
from raylog.actors.process.lasting_errors import forget_errors, last_reason, raise_reported_error
from raylog.actors.release import is_foreign, record_release
from raylog.actors.settings import CONTROLLER_NAME
from raylog.model.admin import CONTROLLER_UPGRADES
from raylog.model.config import ClusterConfig, HostPort
from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime.clock import Clock, SystemClock, block, system_random
from raylog.model.security import OPEN, CredentialAlteration
from raylog.model.settings.listener_settings import listeners_of
from raylog.model.settings.registry_settings import registry_address, registry_listener

if TYPE_CHECKING:
    from raylog.protocol.handshake import ClusterSecret

_METADATA = 3
_VERSION = 12
_CONNECT_S_MAX = 2.0
_RESPONSE_S_MAX = 10.0
"""The timeout for a Metadata response, which takes seconds with 100,000 partitions."""
_LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}
_START_BYTES: Final = 8 << 20
"""The disk space needed for the first writes of a few leaders."""
READY_TIMEOUT_S = 120.0
POLL_S = 0.05
_CALL_S_MAX = 10.0
_warn_once = cache(logging.getLogger(__name__).warning)
NO_CONTROLLER: Final = (
    "Raylog's controller is not responding, because it is restarting or Ray's head is lost: try again, and run "
    "'raylog doctor' if this lasts."
)

Step = Callable[[str], None]
"""A callback that shows a progress message to the user."""
Check = Callable[[], None]
"""A callback that is called frequently during startup, and can abort startup by raising an error."""


def clients_are_served(address: HostPort, config: ClusterConfig) -> bool:
    """Return whether the node listening at ``address`` is ready for Kafka clients. False if nothing listens there.

    ``address`` is the node's first listener. Normally its Metadata response must show a leader for every partition.
    That check is impossible if the listener needs TLS or a PROXY header, or if ACLs hide the topics. It is then enough
    that a connection is accepted, because a gateway listens only once it has the routing table.
    """
    from kio.schema.errors import ErrorCode

    first, *others = listeners_of(config)
    try:
        if config.registry and registry_listener(config).bind.host == first.bind.host:
            _connect(HostPort(host=address.host, port=registry_address(config, address.port).port)).close()
        if first.security != OPEN or first.proxy_sources or any(other.security.knows_clients for other in others):
            _connect(address).close()
            return True
        response = _request_metadata(address)
    except OSError:
        return False
    topics = response.topics or ()
    return bool(response.brokers and topics) and all(
        partition.error_code is ErrorCode.none for topic in topics for partition in topic.partitions
    )


def _connect(address: HostPort) -> socket.socket:
    return socket.create_connection((_LOOPBACK.get(address.host, address.host), address.port), _CONNECT_S_MAX)


def _request_metadata(address: HostPort) -> Any:
    from kio.schema.metadata.v12.request import MetadataRequest

    from raylog.protocol.wire import decode_response, encode_request

    request = MetadataRequest(topics=None, allow_auto_topic_creation=False, include_topic_authorized_operations=False)
    with _connect(address) as connection:
        connection.settimeout(_RESPONSE_S_MAX)
        connection.sendall(b"".join(encode_request(request, correlation_id=1, client_id="raylog-readiness")))
        with connection.makefile("rb") as answer:
            size = int.from_bytes(answer.read(4))
            frame = answer.read(size)
    if not size or len(frame) < size:
        raise ConnectionError("the gateway closed the connection")
    return decode_response(_METADATA, _VERSION, frame)[1]


def require_free_space(config: ClusterConfig, step: "Step") -> None:
    """Check the free space on the disks that hold the bucket and the WALs.

    Raises RetryError if a disk is too full for Raylog to start. If Raylog can start but has no space for new records, a
    warning is passed to the progress callback ``step``.
    """
    from raylog.storage.disk_room import room_on

    seen = set()
    for what, folder in _folders(config):
        there = next((each for each in (folder, *folder.parents) if each.exists()), None)
        room = None if there is None else room_on(there)
        if there is None or room is None or there.stat().st_dev in seen:
            continue
        seen.add(there.stat().st_dev)
        free = f"{room.free_bytes >> 20:,} of {room.size_bytes >> 20:,} MiB are free"
        if room.free_bytes < min(_START_BYTES, room.reserved_bytes):
            raise RetryError(
                f"The disk with {what} is full: {free}, and startup needs {_START_BYTES >> 20} MiB. Enlarge the disk "
                "or delete other files from it, then start again: no records have been lost."
            )
        if room.left_bytes <= 0:
            step(
                f"the disk with {what} is full ({free}): producers wait until you enlarge it or delete topics or "
                "records, for example with 'raylog topics delete NAME'"
            )


def _folders(config: ClusterConfig) -> Iterator[tuple[str, Path]]:
    from raylog.storage.stores.store_url import local_folder
    from raylog.storage.wals.wal_class import parse_wal_class

    bucket = local_folder(config.store)
    if bucket is not None:
        yield f"the bucket {bucket}", bucket
    for name, url in config.wal.items():
        wal_class = parse_wal_class(name, url)
        if wal_class.mount is not None and wal_class.mount.is_dir():
            yield f"the WAL {wal_class.mount}", wal_class.mount


def start_controller(config: ClusterConfig, users: Sequence[CredentialAlteration], *, is_alone: bool) -> Any:
    """Start the controller of a new deployment. The controller stores ``users``, and starts all other roles.

    ``is_alone`` means that the cluster can only ever have one node. Otherwise, the roles get a secret with which to
    authenticate to each other across nodes.
    """
    from raylog.actors.ray_settings import role_options
    from raylog.actors.shared_bucket import record_sole_machine
    from raylog.actors.startup.stored_secrets import new_secrets
    from raylog.controller.metadata.deployments import new_deployment_id

    forget_errors(Path(config.run_dir))
    options = {} if is_alone else role_options(config.store, READY_TIMEOUT_S)
    deployment_id = new_deployment_id(SystemClock().wall_ms(), system_random())
    record_release()
    record_sole_machine(config.store)
    secret, sent_users = (None, tuple(users)) if is_alone else new_secrets(users)
    return _create_controller(config, deployment_id, secret, options, sent_users)


def constructor_check(controller: Any) -> Check:
    """Return a check that ends a new deployment, and raises InvalidError, if its controller's constructor has failed.
    The cause may be the run directory, so the controller cannot report it there."""
    import ray

    from raylog.actors.asking import results_within

    asked = ray_internals.call_in_actor(controller, getattr, "startup_error", None)

    def check() -> None:
        if error := results_within([asked], 0).get(asked):
            ray.kill(controller, no_restart=True)
            raise InvalidError(f"The controller cannot start: {error.splitlines()[0].rstrip('.')}.")

    return check


def resume_controller(secret: "ClusterSecret | None") -> None:
    """Create the running deployment's controller again, from a role, whose Ray settings it inherits. Do nothing if the
    deployment has been stopped."""
    from raylog.actors.launcher import stored_settings

    if (stored := stored_settings()) is not None:
        _create_controller(stored[1], stored[0], secret, {})


def _create_controller(
    config: ClusterConfig,
    deployment_id: str,
    secret: "ClusterSecret | None",
    options: dict[str, Any],
    users: object = (),
) -> Any:
    from raylog.actors.controller_actor import ControllerActor
    from raylog.actors.launcher import leader_placement, start_actor
    from raylog.actors.nodes import HEAD_RESOURCE

    # Place the controller on the head node, since Ray could not restart it elsewhere without the head anyway. The
    # controller then survives the loss of any other node, and restarts that node's leaders elsewhere long before Ray
    # detects the loss.
    placement = {} if secret is None else leader_placement({}, HEAD_RESOURCE, None)
    return start_actor(
        ControllerActor, CONTROLLER_NAME, config, deployment_id, secret, users, placement=placement | options
    )


def ask_controller(controller: Any, method: str, *args: object, **kwargs: object) -> Any:
    """Call the named ``ControllerClient`` method on the controller actor, and block for its result. Raises the
    controller's error, or RetryError if it does not respond."""
    import ray

    try:
        outcome = ray.get(controller.call.remote(method, args, kwargs), timeout=_CALL_S_MAX)
    except ray.exceptions.RayError as error:
        raise RetryError(NO_CONTROLLER) from error
    return outcome.unwrap()


def first_line(error: BaseException) -> str:
    """Return the first line of an error's message without its full stop, for embedding in another message."""
    return (str(error).strip().splitlines() or [type(error).__name__])[0].rstrip(".")


def controller_status(controller: Any) -> dict[str, Any]:
    """Return the controller's status, or an empty dict if the controller is unavailable."""
    import ray

    try:
        outcome = ray.get(controller.call.remote("status", (), {}), timeout=5)
    except ray.exceptions.RayError:
        return {}
    if outcome.error and CONTROLLER_UPGRADES in outcome.message:
        _warn_once(CONTROLLER_UPGRADES)
    return {} if outcome.error else dict(outcome.value)


def bucket_of(cluster_id: str) -> str | None:
    """Ask the controller of the Raylog cluster ``cluster_id`` for the URL of its bucket. Returns None if this process
    is not connected to the Ray cluster on which that controller runs, or runs another release."""
    import ray

    from raylog.actors.asking import find_actor

    controller = find_actor(CONTROLLER_NAME) if ray.is_initialized() and not is_foreign() else None
    if controller is None or controller_status(controller).get("cluster_id") != cluster_id:
        return None
    try:
        return str(ray.get(ray_internals.call_in_actor(controller, getattr, "store"), timeout=_CALL_S_MAX))
    except ray.exceptions.RayError:
        return None


def is_ready(status: dict[str, Any]) -> bool:
    """Return whether the controller's ``status`` shows that the cluster has finished starting.

    Every node that is not draining must have a broker, and all partitions must be adopted. Every leader with partitions
    must be running, unless it was stopped for being idle.
    """
    if not status or not status["leaders"] or not status["brokers"]:
        return False
    brokers = {broker["node"] for broker in status["brokers"]}
    return (
        all(node["node"] in brokers for node in status["nodes"] if not node["draining"])
        and all(leader["up"] or leader["rests"] for leader in status["leaders"] if leader["needed"])
        and not status["unadopted_partitions"]
    )


def registered_addresses(status: dict[str, Any]) -> dict[str, HostPort]:
    """Return the address that each broker in the controller's status has registered, by node name."""
    return {broker["node"]: HostPort.parse(broker["address"]) for broker in status["brokers"]}


def wait_until_serving(
    controller: Any,
    clock: Clock,
    check: Check,
    are_served: Callable[[dict[str, Any]], bool],
    poll_s: float,
    run_dir: str,
    logs_say: str,
) -> dict[str, Any]:
    """Wait until a starting cluster is ready for clients, and return the controller's status.

    The cluster is ready when the status shows that startup has finished and ``are_served(status)`` confirms that the
    gateways respond. ``check`` is called before each poll of the status, and can abort the wait by raising an error.

    Raises CorruptError or RefusedDeploymentError if a role on this node reports a fatal error.

    Raises RetryError on timeout. Its message points to the logs in ``run_dir``, and quotes a leader's last error if
    there is one. ``logs_say`` is the text that follows the logs' path in that message, such as "show why".
    """
    deadline = clock.monotonic() + READY_TIMEOUT_S
    while clock.monotonic() < deadline:
        check()
        raise_reported_error(Path(run_dir))
        status = controller_status(controller)
        if is_ready(status) and are_served(status):
            return status
        block(poll_s)
    reason = last_reason(Path(run_dir))
    raise RetryError(
        f"Raylog was not ready within {READY_TIMEOUT_S:.0f} s; the logs in {run_dir}/logs "
        f"{logs_say}.{f' Last error: {reason}' if reason else ''}"
    )


def _check_mounts(config: ClusterConfig, *, is_shared: bool) -> None:
    """Raise InvalidError if this machine's mount of the bucket or a WAL is unsafe. Roles check their own nodes'."""
    from raylog.storage.mounts import check_bucket_mount, wal_mount_problem
    from raylog.storage.stores.store_url import local_folder
    from raylog.storage.wals.wal_class import parse_wal_class

    classes = [parse_wal_class(name, url) for name, url in config.wal.items()]
    for url in (config.store, *(bucket for each in classes for bucket in each.buckets)) if is_shared else ():
        if (folder := local_folder(url)) is not None:
            check_bucket_mount(folder)
    for wal_class in classes:
        may_be_unused = wal_class.name == "file" != config.default_wal and local_folder(config.store) is not None
        if wal_class.mount is not None and not may_be_unused and (problem := wal_mount_problem(wal_class.mount)):
            raise InvalidError(f"WAL class '{wal_class.name}' cannot be used. {problem}")


def check_store(config: ClusterConfig, *, is_alone: bool = False, is_one_machine: bool = False) -> None:
    """Verify that the bucket and the WALs are usable and, if the bucket is a backup, prepare it for its first start.

    The bucket must be reachable, must enforce conditional PUTs, and must not hold an incomplete branch. A standby
    cluster must be able to follow its primary. WAL buckets must also enforce conditional PUTs, and no WAL may belong to
    another cluster.

    ``is_alone`` means that this is the only node, so the WALs that leaders need must also be present on this machine.
    ``is_one_machine`` means that no other machine uses the bucket yet.

    Raises InvalidError if a check fails, and CorruptError if stored data is damaged.
    """
    import asyncio

    from raylog.backup.first_start import repair_backup
    from raylog.bucket.parent_link import check_parent_link
    from raylog.bucket.wal_owners import check_wals
    from raylog.model.limits import Limits
    from raylog.storage.stores.store_selftest import self_test
    from raylog.storage.stores.store_url import open_store
    from raylog.storage.wals.wal_class import check_buckets

    clock, rng, limits = SystemClock(), system_random(), Limits.from_mapping(config.limits)

    async def check() -> None:
        async with await open_store(config.store, clock=clock, rng=rng, limits=limits) as store:
            await self_test(store, rng=rng)
            await store.check_whole()
            await check_parent_link(store, clock, rng)
            await check_buckets(config.wal, clock, rng)
            await check_wals(store, config.wal, sees_every_mount=is_alone, clock=clock, rng=rng)
            if config.follow:
                from raylog.bucket.standby import check_standby

                await check_standby(store, config.follow, clock=clock, rng=rng, limits=limits)
            await repair_backup(store, clock=clock, rng=rng, limits=limits.log)

    _check_mounts(config, is_shared=not (is_alone or is_one_machine))
    asyncio.run(check())
