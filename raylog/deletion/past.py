"""The entry point for a round of garbage collection. If the bucket retains history for branches and restores, this
module first finds the objects needed at the oldest retained time, so that the round keeps them."""

from collections.abc import Collection

from raylog.bucket.snapshot import read_past, references
from raylog.bucket.source import Source
from raylog.deletion.collector import Collected, collect_garbage, oldest_kept
from raylog.deletion.history import Past
from raylog.deletion.survey import survey_if_due
from raylog.model.errors import NotFoundError, RetryError
from raylog.model.ids import TopicPartition
from raylog.model.limits import Limits
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.logs import RoleLogger
from raylog.storage.key_set import KeySet
from raylog.storage.keys import segment_key
from raylog.storage.store_clock import store_now_ms
from raylog.storage.stores.moment import Moment
from raylog.storage.stores.object_store import ObjectStore

_UNREADABLE = "The oldest retained point in time cannot be read, so nothing is collected until it expires."


async def collect_bucket(
    store: ObjectStore,
    *,
    led: Collection[TopicPartition],
    clock: Clock,
    rng: Random,
    limits: Limits,
    logger: RoleLogger,
    served_ms: int | None = None,
) -> Collected:
    """Run one round of garbage collection that preserves the history retained for branches and restores, and return how
    much was deleted. Some rounds also survey the deleted records that remain (``raylog.deletion.survey``).

    ``collect_garbage`` describes ``led`` and ``served_ms``.
    Raises RetryError if the round must be postponed, and CorruptError if the bucket is damaged.
    """
    past = await _past(store, clock, rng, limits)
    collected = await collect_garbage(
        store, led=led, clock=clock, rng=rng, limits=limits, logger=logger, past=past, served_ms=served_ms
    )
    await survey_if_due(store, led=led, clock=clock, rng=rng, limits=limits, logger=logger)
    return collected


async def _past(store: ObjectStore, clock: Clock, rng: Random, limits: Limits) -> Past:
    oldest_ms = await oldest_kept(store, await store_now_ms(store), limits)
    if oldest_ms is None:
        return Past()
    source = Source(Moment(store, oldest_ms), clock=clock, rng=rng, limits=limits.log)
    if not await read_past(store, source):
        raise RetryError(_UNREADABLE)
    try:
        needed = await references(source)
    except NotFoundError as error:
        raise RetryError(_UNREADABLE) from error
    for_replay = (key for log in source.leaders for key in (*log.handovers, *map(segment_key, log.state.announced)))
    return Past(oldest_ms=oldest_ms, needed=KeySet.union([needed, KeySet.of(for_replay)]))
