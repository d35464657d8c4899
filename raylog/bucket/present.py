"""The present moment of a bucket whose cluster may have acknowledged records that only its WALs have."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from raylog.bucket.source import Source
from raylog.controller.metadata.state import MetadataState
from raylog.model.clock import Clock
from raylog.model.ids import LeaderId
from raylog.storage.common_moment import common_moment

_OBJECT_WAL: Final = "object"


@dataclass(frozen=True, slots=True, kw_only=True)
class Present:
    moment_ms: int | None = None
    """By the store's clock. None: no leader has to flush, or none was asked to."""
    vouching: frozenset[LeaderId] = frozenset()
    """The leaders that had acknowledged nothing then that the bucket lacked."""

    def unsure(self, metadata: MetadataState) -> frozenset[LeaderId]:
        """The leaders that may have had more in their WALs."""
        leading = {leader_id for topic in metadata.topics.values() for leader_id in topic.leaders}
        return frozenset(one for one in leading - self.vouching if metadata.leaders[one].wal_class != _OBJECT_WAL)


async def flushed_present(source: Source, clock: Clock, step: Callable[[str], None]) -> Present:
    """Have the leaders flush that need to. The source has read the metadata. Raises the store's errors."""
    if not (leaders := Present().unsure(source.metadata)):
        return Present()
    step("waiting until the leaders have flushed")
    moment_ms, vouching = await common_moment(source.store, leaders, clock)
    return Present(moment_ms=moment_ms, vouching=vouching)
