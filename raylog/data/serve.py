"""Ray Serve deployments that consume a topic as a work queue.

The replicas form one share group (KIP-932), so they can outnumber the partitions, and a record that one replica fails
to process is redelivered. ``LagPolicy`` tells Serve's autoscaler how many replicas to run. Serve's own task consumers
do not fit here, because they expect tasks with names, arguments and results.
"""

import asyncio
import inspect
import logging
import math
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from raylog.actors.ray_internals import lift_stack_limit_between_calls
from raylog.client.groups import share_positions
from raylog.data.completion import complete, run_to_completion
from raylog.data.login import cluster_of
from raylog.data.replica_consumer import ONE_AT_A_TIME, QueueOptions, ReplicaConsumer
from raylog.model.errors import InvalidError, RaylogError
from raylog.model.runtime.extras import require_extra

if TYPE_CHECKING:
    from ray.serve import Deployment
    from ray.serve.config import AutoscalingContext, AutoscalingPolicy

_SHUTDOWN_S: Final = 900
"""How long a replica that is being removed may take to finish its records. Serve's default is 20 s."""


def topic_deployment(
    topic: str,
    *,
    group: str,
    concurrency: int = 1,
    max_batch_size: int | None = None,
    batch_wait_timeout_s: float = 0.01,
    output_topic: str | None = None,
    group_settings: Mapping[str, object] | None = None,
    records_per_replica: int = 1000,
    min_replicas: int = 1,
    max_replicas: int = 10,
    bootstrap_servers: str | None = None,
    client_config: Mapping[str, str] | None = None,
    **options: Any,
) -> "Callable[[Callable[..., Any]], Deployment]":
    """Turn a record handler into a Ray Serve deployment that consumes ``topic`` in the share group ``group``.

    Decorate a function that takes a ``confluent_kafka.Message``, or a class whose ``__call__`` does. Either may be
    async or a generator. The record is accepted when the call has completed, including any awaitable or generator that
    it returns. If the call raises, the record is redelivered. Locks are renewed for as long as a call takes.

    - ``concurrency``: the most calls that one replica runs at a time.
    - ``max_batch_size``: pass the handler lists of up to this many records, after waiting up to
      ``batch_wait_timeout_s`` for a list to fill.
    - ``output_topic``: write each result to this topic, with its record's key, before accepting the record. A batch
      handler returns a list with one result per record. A result of None is not written.
    - ``group_settings``: settings that each replica applies to the group when it starts, such as its dead-letter topic.

    The deployment scales to one replica per ``records_per_replica`` records of lag. ``options`` are passed to
    ``serve.deployment``.
    """
    queue = QueueOptions(
        concurrency=concurrency,
        max_batch_size=max_batch_size,
        batch_wait_timeout_s=batch_wait_timeout_s,
        output_topic=output_topic,
        group_settings=dict(group_settings or {}),
    )
    options.setdefault("graceful_shutdown_timeout_s", _SHUTDOWN_S)
    login = {"bootstrap_servers": bootstrap_servers, "client_config": client_config and dict(client_config)}
    asked = {"topic": topic, "group": group, "records_per_replica": records_per_replica}

    def decorate(handler: Callable[..., Any]) -> "Deployment":
        require_extra("serve", __name__)
        from ray import serve

        replica = replica_class(handler, topic, group, login, queue)
        scaling = {"min_replicas": min_replicas, "max_replicas": max_replicas, "policy": _lag_policy(asked, login)}
        chosen: dict[str, Any] = {"name": handler.__name__, "autoscaling_config": scaling, **options}
        return serve.deployment(**chosen)(replica)

    return decorate


def _lag_policy(arguments: Mapping[str, Any], login: Mapping[str, Any]) -> "AutoscalingPolicy":
    """Serve logs and publishes a policy's arguments, so the credentials are pickled with its class instead."""
    from ray import cloudpickle
    from ray.serve.config import AutoscalingPolicy

    class AuthenticatedPolicy(LagPolicy):
        def __init__(self, topic: str, group: str, records_per_replica: int) -> None:
            super().__init__(topic, group, records_per_replica, **login)

    public = {"policy_function": f"{__name__}:{LagPolicy.__name__}", "policy_kwargs": dict(arguments)}
    return AutoscalingPolicy.from_serialized_policy_def(public, cloudpickle.dumps(AuthenticatedPolicy))


def replica_class(
    handler: Callable[..., Any], topic: str, group: str, login: Mapping[str, Any], queue: QueueOptions = ONE_AT_A_TIME
) -> type:
    """Return a Ray Serve replica class that consumes ``topic`` and passes each record to ``handler``.

    Serve awaits the class's ``__init__``, ``check_health`` and ``__del__`` on the replica's event loop. Raises
    InvalidError unless ``handler`` is a function or a class with ``__call__``.
    """
    base: Any = _as_class(handler)

    class Replica(base):  # type: ignore[misc]
        _raylog_consumer: ReplicaConsumer | None = None

        async def __init__(self, *args: Any, **kwargs: Any) -> None:  # type: ignore[misc]
            lift_stack_limit_between_calls()
            await complete(super().__init__(*args, **kwargs))
            handle = partial(run_to_completion, self.__call__, asyncio.get_running_loop())
            self._raylog_consumer = await asyncio.to_thread(ReplicaConsumer, topic, group, handle, queue, **login)

        async def check_health(self) -> None:
            if hasattr(base, "check_health"):
                await complete(super().check_health())
            assert self._raylog_consumer is not None
            # Serve's first health check follows __init__ and reconfigure, so only now is the handler ready for records.
            self._raylog_consumer.start()
            self._raylog_consumer.check()

        async def __del__(self) -> None:
            if self._raylog_consumer is not None:
                await asyncio.to_thread(self._raylog_consumer.stop)  # the remaining records still need the loop
            if hasattr(base, "__del__"):
                await complete(super().__del__())

    return Replica


def _as_class(handler: Callable[..., Any]) -> type:
    if inspect.isfunction(handler):
        return type(handler.__name__, (), {"__call__": staticmethod(handler)})
    if not inspect.isclass(handler):
        raise InvalidError(
            f"topic_deployment cannot decorate a {type(handler).__name__} object: apply it to a class or a function, "
            "in place of @serve.deployment."
        )
    if not any("__call__" in vars(each) for each in handler.__mro__):
        raise InvalidError(f"The class {handler.__name__} cannot take records: add a method __call__(self, record).")
    return handler


class LagPolicy:
    """An autoscaling policy that derives a deployment's replica count from its share group's lag."""

    def __init__(self, topic: str, group: str, records_per_replica: int, **login: Any) -> None:
        self._topic = topic
        self._group = group
        self._records_per_replica = records_per_replica
        self._cluster = cluster_of(**login)
        self._thread = ThreadPoolExecutor(1)
        self._lag_request: Future[int | None] = self._thread.submit(self._lag)
        self._last: int | None = None

    def __call__(self, context: "AutoscalingContext") -> tuple[int, dict[str, Any]]:
        """Return the replica count for the last known lag, and refresh the lag in a background thread. This method runs
        on the Serve controller's event loop, so it must not block."""
        if self._lag_request.done():
            found = self._lag_request.result()
            self._last = self._last if found is None else found
            self._lag_request = self._thread.submit(self._lag)
        if self._last is None:
            return context.target_num_replicas, {}
        return math.ceil(self._last / self._records_per_replica), {}

    def _lag(self) -> int | None:
        """Return the group's lag on the topic, or None if the lag cannot be fetched."""
        try:
            found = share_positions(self._cluster, [self._group])[self._group]
        except RaylogError as error:
            found = error
        if isinstance(found, RaylogError):
            logging.getLogger(__name__).warning("Could not fetch the lag of group '%s': %s", self._group, found)
            return None
        return sum(max(0, at.lag) for (topic, _), at in found.items() if topic == self._topic)
