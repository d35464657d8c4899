"""Reads the index pages that one Fetch request needs, while the request waits."""

import asyncio

from raylog.leader.partitions.hosted import HostedPartition
from raylog.leader_log.page_reader import Leaf, PageReader
from raylog.model.errors import CorruptError, NotFoundError, RetryError
from raylog.model.runtime.logs import RoleLogger, fields
from raylog.model.runtime.tasks import start_background
from raylog.storage.in_parallel import in_parallel

_READS_MAX = 16

Position = tuple[HostedPartition, int]
"""A partition and a fetch offset."""


class SealedFetch:
    def __init__(self, pages: PageReader, logger: RoleLogger) -> None:
        self._pages = pages
        self._logger = logger
        self.leaves: dict[Position, Leaf] = {}
        self.unreadable: set[Position] = set()
        self.wanted: list[Position] = []

    def read_wanted(self) -> asyncio.Task[object]:
        """Start reading the pages for the ``wanted`` positions, which fills ``leaves`` and ``unreadable``."""
        wanted, self.wanted = self.wanted, []
        return start_background(in_parallel(self._read, wanted, concurrency=_READS_MAX))

    async def _read(self, position: Position) -> None:
        hosted, offset = position
        try:
            if (leaf := await self._pages.leaf(hosted.core, offset)) is not None:
                self.leaves[position] = leaf
        except (CorruptError, NotFoundError, RetryError) as error:
            self._logger.warning("cannot read an index page", extra=fields(topic=hosted.topic_name, error=error))
            self.unreadable.add(position)
