"""Runs searches and export copy jobs as Ray tasks, at a low priority so that they do not slow down the brokers.

An export can use a running Ray cluster, or start an embedded one for the duration of the command. Its tasks write to a
directory, so they run only on nodes that can see a marker file that the command creates there.

Ray is imported inside functions, because it reads its settings from the environment on import.
"""

import os
import threading
import uuid
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import cycle, islice
from pathlib import Path
from typing import Any, Final

from raylog.actors.calls import Outcome
from raylog.actors.nice_task import run_nicely
from raylog.actors.ray_internals import remote_function
from raylog.actors.release import require_release
from raylog.actors.settings import TASK_OPTIONS, TASK_VARIABLE, prepare_environment, restrict_access
from raylog.actors.startup.joined_cluster import JoinedCluster
from raylog.actors.startup.ray_start import start_ray
from raylog.export.copier import CopyJob, Ends, StoreCopier
from raylog.model.errors import InvalidError, RetryError
from raylog.model.runtime import system
from raylog.model.runtime.clock import Clock, SystemClock, system_random
from raylog.model.runtime.unexpected import report
from raylog.storage.stores.store_url import open_store
from raylog.version import RELEASE

Work = Callable[[Any], Coroutine[Any, Any, Any]]
"""An async function that Ray workers can import. Its argument and result are sent between processes."""

_POLL_INTERVAL_S: Final = 0.3
_MARK = "raylog-export"
_PROBE_S_MAX = 60.0


class BatchTasks:
    """A thread-safe runner of batch tasks. It connects to Ray on first use and stays connected until the process
    exits."""

    def __init__(self, address: str, clock: Clock) -> None:
        """``address`` is the address of Ray's Global Control Service."""
        self._cluster = JoinedCluster(address, clock)
        self._lock = threading.Lock()
        self._concurrency = 0

    def results(self, work: Work, orders: Iterable[Any]) -> Iterator[Any]:
        """Run ``work`` as a Ray task for each item of ``orders``, and yield the results as they complete. While no
        result is ready, None is yielded periodically so that the caller regains control.

        The tasks use up to half of the cluster's CPUs. Closing the iterator cancels the running tasks. Raises any
        RaylogError from ``work``, InvalidError if Ray is unreachable, and RetryError if a task was lost.
        """
        import ray

        with self._lock:
            if not self._concurrency:
                self._cluster.connect()
                self._concurrency = max(1, int(ray.cluster_resources().get("CPU", 0)) // 2)
        task = remote_function(_run).options(**TASK_OPTIONS)
        orders = iter(orders)
        running: list[Any] = []
        try:
            while True:
                running += [
                    task.remote(RELEASE, work, order) for order in islice(orders, self._concurrency - len(running))
                ]
                if not running:
                    return
                done, running = ray.wait(running, timeout=_POLL_INTERVAL_S)
                yield ray.get(done[0]).unwrap() if done else None
        except ray.exceptions.RayTaskError as error:  # these tasks have no log of their own
            report("a batch task failed", error)
            raise RetryError(f"A task failed ({type(error).__name__}): see the log for its traceback.") from error
        except ray.exceptions.RayError as error:
            raise RetryError(f"A task was lost ({type(error).__name__}): try again.") from error
        finally:
            for each in running:
                ray.cancel(each)


def _run(release: str, work: Work, order: Any) -> Outcome:
    async def run() -> Any:
        require_release(release, "the console")
        return await work(order)

    return run_nicely(run, "batch")


class RayCopier:
    """Runs an export's copy jobs as Ray tasks, distributing them round-robin over the nodes."""

    def __init__(self, store_url: str, nodes: Sequence[str], jobs_at_once: int) -> None:
        self.jobs_at_once = jobs_at_once
        """The number of concurrent copy jobs: one per CPU, and at least two."""
        self._store_url = store_url
        self._nodes = cycle(nodes)

    async def copy(self, job: CopyJob) -> Ends:
        from raylog.actors.asking import task_result

        ends: Ends = await task_result(
            lambda: _submit(next(self._nodes), copy_in_task, RELEASE, self._store_url, job),
            "A copy task was lost, so run the command again",
        )
        return ends


def copy_in_task(release: str, store_url: str, job: CopyJob) -> Outcome:
    """Copy part of an export's records from the bucket to Kafka log files, inside a low-priority Ray task. Errors are
    returned in the ``Outcome``."""

    async def copy() -> Ends:
        require_release(release, "this command")
        return await _copy(store_url, job)

    return run_nicely(copy, "export")


async def _copy(store_url: str, job: CopyJob) -> Ends:
    async with await open_store(store_url, clock=SystemClock(), rng=system_random()) as store:
        return await StoreCopier(store).copy(job)


@contextmanager
def ray_copier(address: str | None, store_url: str, folder: Path) -> Iterator[RayCopier]:
    """Connect to Ray for an export, and yield a ``RayCopier``. Its tasks copy records from the bucket to ``folder``,
    which must exist.

    ``address`` names a running Ray cluster. If it is None, a private single-node Ray runs until the context exits.

    Raises InvalidError if the cluster is unreachable or none of its nodes can access the folder. Raises RetryError if
    the private Ray fails to start.
    """
    with ExitStack() as undo:
        if address is None:
            prepare_environment(os.environ, store=store_url)
            restrict_access(os.environ)
            os.environ[TASK_VARIABLE] = "1"  # workers skip the warm-up that only leaders need
            start_ray(system.usable_cpus())
        else:
            cluster = JoinedCluster(address, SystemClock())
            undo.enter_context(cluster.exiting_without_head())
            cluster.connect()
        import ray

        undo.callback(ray.shutdown)
        nodes = _nodes_that_see(folder)
        yield RayCopier(store_url, [node["NodeID"] for node in nodes], max(2, int(sum(map(_cpus, nodes)))))


def _cpus(node: dict[str, Any]) -> float:
    return float(node["Resources"].get("CPU", 0))


def _nodes_that_see(folder: Path) -> list[dict[str, Any]]:
    import ray

    from raylog.actors.asking import results_within

    mark = folder / f".{_MARK}-{uuid.uuid4().hex}"
    mark.touch()
    try:
        nodes = [node for node in ray.nodes() if node["Alive"]]
        asked = {_submit(node["NodeID"], _sees, str(mark)): node for node in nodes}
        found = [asked[ref] for ref, sees in results_within(asked, _PROBE_S_MAX).items() if sees]
    finally:
        mark.unlink(missing_ok=True)
    if not found:
        raise InvalidError(
            f"No node of this Ray cluster can access {folder}: run the command on one of its nodes, or omit --address."
        )
    return found


def _sees(path: str) -> bool:
    return Path(path).exists()


def _submit(node: str, work: Any, *arguments: Any) -> Any:
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    where = NodeAffinitySchedulingStrategy(node_id=node, soft=False)
    options = dict(TASK_OPTIONS)
    if TASK_VARIABLE in os.environ:
        del options["runtime_env"]  # Reuse the running workers, which all inherit the variable.
    return remote_function(work).options(**options, scheduling_strategy=where).remote(*arguments)
