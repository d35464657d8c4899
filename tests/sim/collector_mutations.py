"""Mutations of garbage collection during partition moves (see ``tests.sim.mutations``)."""

from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

from raylog.deletion.moves import Moves
from raylog.storage.key_set import KeySet
from tests.sim.detection.anomalies import UNREADABLE
from tests.sim.detection.mutation import mutation


@mutation(anomaly=f"{UNREADABLE}|The index references a missing object", directed="collected_moves")
def moving_partitions_are_marked() -> Iterator[None]:
    """The garbage collector keeps a moving partition's handover, but not the objects that it references."""

    async def nothing(*_: Any) -> KeySet:
        return KeySet({})

    with patch.object(Moves, "_references", nothing):
        yield
