"""Runs the controller's bucket-wide scans as Ray tasks: garbage collection, and finding a topic at an earlier point in
time.

Reading the logs of a large cluster would stall the controller. The tasks access only the bucket, so any node that is
not draining will do. The logic is in raylog/deletion/ and raylog/branches/.

Ray does not retry a failed task. The next round collects any remaining garbage, and a topic restore must be requested
again.
"""

from collections.abc import Callable
from functools import partial

from raylog.actors.asking import submit_task, task_result
from raylog.actors.calls import Outcome
from raylog.actors.nice_task import outcome_of, run_nicely
from raylog.actors.nodes import Placement
from raylog.actors.release import require_release
from raylog.actors.role import set_up_role
from raylog.actors.task_workers import keep_for_controller
from raylog.actors.this_node import this_node
from raylog.controller.ports import PastTopic
from raylog.model.config import ClusterConfig
from raylog.model.ids import TopicId, TopicPartition
from raylog.version import RELEASE


class RayCollection:
    """Runs garbage collection rounds as Ray tasks, one at a time."""

    def __init__(self, config: ClusterConfig, placement: Callable[[], Placement]) -> None:
        self._config = config
        self._placement = placement

    async def collect(self, led: frozenset[TopicPartition], served_ms: int | None) -> None:
        """Run one round of garbage collection in a Ray task.

        The arguments and errors are those of ``raylog.deletion.past.collect_bucket``. Also raises RetryError if the
        task was lost.
        """
        submit = partial(submit_task, collect_in_task, RELEASE, self._config, led, served_ms, **self._placement())
        await task_result(submit, "The garbage collection task was lost")


def collect_in_task(
    release: str, config: ClusterConfig, led: frozenset[TopicPartition], served_ms: int | None
) -> Outcome:
    """Run one garbage collection round inside a Ray task. Errors are returned in the ``Outcome``."""
    return outcome_of(lambda: _collect(release, config, led, served_ms))


async def _collect(release: str, config: ClusterConfig, led: frozenset[TopicPartition], served_ms: int | None) -> int:
    require_release(release)
    setup = set_up_role(config, "garbage", this_node().name)
    keep_for_controller(setup)
    from raylog.deletion.past import collect_bucket

    async with await setup.open_store(is_proven=True) as store:
        collected = await collect_bucket(
            store, led=led, served_ms=served_ms, clock=setup.clock, rng=setup.rng, limits=setup.limits, logger=setup.log
        )
    return collected.deleted


class RayPast:
    """Reads a topic's earlier state from the bucket in a Ray task, so that the controller can restore the topic.
    Implements ``raylog.controller.ports.Past``."""

    def __init__(self, config: ClusterConfig, placement: Callable[[], Placement]) -> None:
        self._config = config
        self._placement = placement

    async def find_topic(self, name: str, at_ms: int, topic_id: TopicId) -> PastTopic:
        submit = partial(submit_task, find_in_task, RELEASE, self._config, name, at_ms, topic_id, **self._placement())
        found = await task_result(submit, "The topic lookup task was lost")
        assert isinstance(found, PastTopic)
        return found


def find_in_task(release: str, config: ClusterConfig, name: str, at_ms: int, topic_id: TopicId) -> Outcome:
    """Prepare a topic restore inside a Ray task: read the topic's state as of ``at_ms``, or as of its deletion if that
    is 0. The partitions' state is written to the bucket as handovers under the new ``topic_id``. Errors are returned in
    the ``Outcome``."""
    return run_nicely(lambda: _find(release, config, name, at_ms, topic_id), "past")


async def _find(release: str, config: ClusterConfig, name: str, at_ms: int, topic_id: TopicId) -> PastTopic:
    require_release(release)
    setup = set_up_role(config, "past", this_node().name)
    keep_for_controller(setup)
    from raylog.branches.restore import find_topic

    async with await setup.open_store(is_proven=True) as store:
        return await find_topic(store, name, at_ms, topic_id, clock=setup.clock, rng=setup.rng, limits=setup.limits)
