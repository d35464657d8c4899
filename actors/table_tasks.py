"""Runs the work of a table's committer in Ray tasks: the port ``raylog.tables.tasks``.

The tasks reserve no Ray resources, so they start even if other jobs hold every CPU. They run at low priority, and each
node has a number of *places* for them, which bounds their memory however many committers there are. Ray kills the tasks
of a committer that dies, because it owns them.
"""

import asyncio
import fcntl
import pickle
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import ray
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from raylog.actors import ray_internals
from raylog.actors.asking import ask_ray, in_a_thread, submit_task
from raylog.actors.calls import Outcome
from raylog.actors.nice_task import call_nicely
from raylog.actors.release import require_release
from raylog.actors.role import RoleSetup, set_up_role
from raylog.actors.task_workers import keep_for_controller
from raylog.actors.this_node import this_node
from raylog.model.config import ClusterConfig
from raylog.model.errors import InvalidError, RaylogError, RetryError
from raylog.model.runtime import system
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import fields
from raylog.model.runtime.unexpected import is_expected
from raylog.model.text.urls import redact
from raylog.tables.tasks import CrashedError
from raylog.version import RELEASE

if TYPE_CHECKING:
    import pyarrow as pa

    from raylog.bucket.log_range import Split


_TASK_S_MAX = 480.0
"""A task normally takes seconds, but may wait for a place, and for busy brokers."""
_TASK_MEMORY_BYTES = 1 << 30
_PLACES_MAX = 256
"""The number of tasks whose files one committer can keep up with."""
_POLL_S = 0.05


class Place(NamedTuple):
    ray_id: str
    node_places: int


def places_of(nodes: Iterable[Mapping[str, Any]], rng: Random) -> list[Place]:
    """Return a place for each CPU of these Ray nodes that has memory for a task. Nodes alternate, in random order."""
    resources = {node["NodeID"]: node["Resources"] for node in sorted(nodes, key=lambda _: rng.random())}
    counts = {
        ray_id: max(1, int(min(has["CPU"], has.get("memory", 0) // _TASK_MEMORY_BYTES)))
        for ray_id, has in resources.items()
        if has.get("CPU")
    } or dict.fromkeys(resources, 1)
    turns = range(max(counts.values()))
    return [Place(ray_id, count) for turn in turns for ray_id, count in counts.items() if turn < count][:_PLACES_MAX]


class RayTasks:
    """Create this on the event loop, and use it from other threads. ``on_progress`` is called when a task ends.
    ``avoided`` has the Ray ids of the nodes that get tasks only if there are no others, such as draining ones."""

    def __init__(self, setup: RoleSetup, on_progress: Callable[[], None], *, avoided: Collection[str]) -> None:
        self._avoided = avoided
        self._setup = setup
        self._on_progress = on_progress
        self._loop = asyncio.get_running_loop()
        self._width = 0
        self._free: asyncio.Queue[Place] = asyncio.Queue()
        self._in_process = asyncio.Lock()

    @property
    def width(self) -> int:
        return self._width or asyncio.run_coroutine_threadsafe(self._find_places(), self._loop).result()

    def start[T](self, work: Callable[[], T]) -> "Future[T]":
        return asyncio.run_coroutine_threadsafe(self._run(work), self._loop)

    async def _find_places(self) -> int:
        """Ask Ray for its nodes. A round with only quiet tables never does."""
        places = places_of(await ask_ray(_usable_nodes, self._avoided), self._setup.rng)
        if not self._width:
            self._width = len(places)
            for place in places:
                self._free.put_nowait(place)
        return self._width

    async def _run[T](self, work: Callable[[], T]) -> T:
        if not self._width:
            await self._find_places()
        place = await self._free.get()
        try:
            if (pickled := self._pickled(work)) is None:
                async with self._in_process:
                    return await asyncio.to_thread(work)
            result: T = pickle.loads((await self._run_at(place, pickled)).unwrap())
            return result
        finally:
            self._free.put_nowait(place)
            self._on_progress()

    def _pickled(self, work: Callable[[], object]) -> bytes | None:
        try:
            return pickle.dumps(work)
        except (TypeError, AttributeError, pickle.PicklingError) as error:  # a catalog's request signer, for example
            self._setup.log.warning("a table's work cannot be sent to a task", extra=fields(error=error))
            return None

    async def _run_at(self, place: Place, work: bytes) -> Outcome:
        there = NodeAffinitySchedulingStrategy(place.ray_id, soft=True)
        args = (RELEASE, self._setup.config, place.node_places, work)
        submitted = asyncio.ensure_future(ask_ray(submit_task, write_table_files, *args, scheduling_strategy=there))
        try:
            async with asyncio.timeout(_TASK_S_MAX):
                outcome: Outcome = await asyncio.shield(await asyncio.shield(submitted))
        except (TimeoutError, asyncio.CancelledError) as error:
            await in_a_thread(ray.cancel, await submitted, force=True)
            if isinstance(error, TimeoutError):
                raise self._crashed("it hung") from error
            raise
        except ray.exceptions.RayError as error:
            raise self._crashed(type(error).__name__) from error
        return outcome

    def _crashed(self, reason: str) -> CrashedError:
        self._setup.log.warning("a task that writes table files was lost", extra=fields(reason=reason))
        return CrashedError(f"A task that writes the table's files was lost ({reason}).")


@cache
def _node_name() -> str:
    return this_node().name  # may read Ray's whole node table


def _usable_nodes(avoided: Collection[str]) -> list[dict[str, Any]]:
    alive, draining = [node for node in ray.nodes() if node["Alive"]], {*avoided, *ray_internals.draining_node_ids()}
    return [node for node in alive if node["NodeID"] not in draining] or alive


def write_table_files(release: str, config: ClusterConfig, places: int, work: bytes) -> Outcome:
    """Run pickled work inside a Ray task."""
    try:
        require_release(release)
    except RetryError as error:
        return Outcome.of_error(error)

    def run() -> Outcome:
        setup = set_up_role(config, "tables", _node_name())
        keep_for_controller(setup)
        with _place(setup.run_dir, places, setup.clock):
            call = pickle.loads(work)
            try:
                return Outcome(value=pickle.dumps(call()))
            except RaylogError as error:
                return Outcome.of_error(error)
            except Exception as error:
                unexpected = None if is_expected(error) else error
                setup.log.error("writing table files failed", exc_info=unexpected, extra=fields(error=error))
                return Outcome.of_error(InvalidError(redact(f"{type(error).__name__}: {error}")))

    return call_nicely(run, "table-files")


@contextmanager
def _place(folder: Path, places: int, clock: Clock) -> Iterator[None]:
    """Wait for one of this node's places, and hold it. The kernel releases the locks of a process that dies."""
    with (folder / "table-places.lock").open("w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX, 1, 0)  # only the first waiter polls, so newer tasks cannot overtake it
        while not any(system.try_lock_byte(file.fileno(), 1 + number) for number in range(places)):
            asyncio.run(clock.sleep(_POLL_S))
        fcntl.lockf(file, fcntl.LOCK_UN, 1, 0)
        yield


def read_bucket(config: ClusterConfig, split: "Split") -> Generator[tuple["pa.Table", str]]:
    """Read records from the bucket with this node's own client (``raylog.tables.records.Read``)."""
    setup = set_up_role(config, "tables", _node_name())
    from raylog.bucket.split_reader import SplitReader
    from raylog.tables.records import read_blocking

    with asyncio.Runner() as runner:
        store = runner.run(setup.open_store(is_proven=True))
        try:
            reader = SplitReader(store, clock=setup.clock, rng=setup.rng, limits=setup.limits.log)
            yield from read_blocking(runner.run, reader, split)
        finally:
            runner.run(store.close())
