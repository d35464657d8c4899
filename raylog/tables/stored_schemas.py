"""Reads the built-in registry's schemas from the bucket, for tables."""

from typing import Final

from raylog.bucket.log_range import log_range, splits
from raylog.bucket.source import Source
from raylog.bucket.split_reader import SplitReader
from raylog.controller.metadata.entities import TopicState
from raylog.registry.state import RegistryState

_SPLIT_BYTES: Final = 32 << 20
_COLUMNS: Final = ("offset", "key", "value")


async def read_schemas(topic: TopicState, source: Source, reader: SplitReader) -> RegistryState:
    """Rebuild the schema registry's state by reading the topic ``_schemas`` from the bucket. Raises RetryError if the
    bucket is unavailable.

    ``source`` is the caller's view of the partitions in the bucket. The topic is read to its current end, even if that
    view is older. The result therefore has the schema of every record in the view. The exception is a ``_schemas``
    topic that a link replicates, which may lag.
    """
    partition = await source.read_again(topic, 0)
    state = RegistryState()
    for split in splits([log_range(topic.name, partition, 0)], _SPLIT_BYTES):
        async for table in reader.tables(split, _COLUMNS):
            for record in zip(*(table[name].to_pylist() for name in _COLUMNS), strict=True):
                state.apply(*record)
    return state
