"""Counts the dead letters that a share group has not resent yet, for the group's page."""

from typing import Any, Final

from raylog.client.cluster import Cluster
from raylog.client.redrive.queue import LetterQueue, configured_queue
from raylog.model.errors import RaylogError

_RECORDS_MAX: Final = 10_000
"""The number of records to read. Groups can share a dead-letter topic, so its offsets alone do not give the count."""


def pending_letters(cluster: Cluster, group: str) -> dict[str, Any] | None:
    """Return the ``count`` of a group's pending dead letters, whether these ``are_all``, and any ``error`` that
    interrupted the count. Return None if the group has no dead-letter topic."""
    count = read = 0
    try:
        if not (topic := configured_queue(cluster, group)):
            return None
        with LetterQueue(cluster, topic, group) as queue:
            for number, settled in queue.settled().items():
                for letters, others in queue.letters(number, settled):
                    if read >= _RECORDS_MAX:
                        return {"count": count, "are_all": False, "error": None}
                    count += len(letters)
                    read += len(letters) + len(others)
    except RaylogError as error:
        return {"count": count, "are_all": False, "error": str(error)}
    return {"count": count, "are_all": True, "error": None}
