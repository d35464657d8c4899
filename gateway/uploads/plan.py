"""Divides the batches of a node's round among writers and uploads. Pure.

Each leader's object compaction needs one GET for every upload that has its batches. So a round is always divided in the
order of its leaders, and two uploads have at most one leader in common.
"""

import math
from bisect import bisect_right
from collections.abc import Mapping, Sequence

from raylog.gateway.uploads.writer import RoutedBatch, stored_order
from raylog.model.ids import LeaderId
from raylog.storage.upload import uploads_per_round


class RoundPlan:
    """Chooses the gateways that write a round's uploads. All members compute the same plan from the same ``loads``."""

    def __init__(self, tick: int, loads: Mapping[int, Mapping[LeaderId, int]], upload_bytes_max: int) -> None:
        """``loads`` has each member's expected bytes by leader."""
        members = sorted(loads)
        sizes = {(leader_id, member): size for member in members for leader_id, size in loads[member].items() if size}
        total_bytes = sum(sizes.values())
        count = min(len(members), uploads_per_round(total_bytes, upload_bytes_max))
        first_keys: dict[int, tuple[LeaderId, int]] = {}
        position = 0
        for key, size in sorted(sizes.items()):
            first_keys.setdefault((position + size // 2) * count // total_bytes, key)
            position += size
        self._starts = list(first_keys.values())[1:]
        """The first (leader, member) of each writer except the first."""
        count = len(self._starts) + 1
        # The duty rotates, which evens out the gateways' CPU time and caches.
        self.writers = [members[(tick * count + number) % len(members)] for number in range(count)]

    def divide(self, member: int, batches: Sequence[RoutedBatch]) -> list[list[int]]:
        """Return the indexes of a member's batches for each of ``writers``."""
        parts: list[list[int]] = [[] for _ in self.writers]
        for place, (leader_id, _) in enumerate(batches):
            parts[bisect_right(self._starts, (leader_id, member))].append(place)
        return parts


def split_by_size(batches: Sequence[RoutedBatch], upload_bytes_max: int) -> list[list[int]]:
    """Return the indexes of a writer's batches for each upload. Only a single batch can exceed the limit.

    There are several uploads, of similar size, if the writer has received more than the plan expected.
    """
    sizes = [batch.header.size_bytes for _, batch in batches]
    total_bytes = sum(sizes)
    if total_bytes <= upload_bytes_max:
        return [list(range(len(batches)))] if batches else []
    target_bytes = total_bytes / math.ceil(total_bytes / upload_bytes_max)
    uploads: list[list[int]] = []
    filled_bytes = 0
    for place in stored_order(batches):
        if not uploads or filled_bytes >= target_bytes or filled_bytes + sizes[place] > upload_bytes_max:
            uploads.append([])
            filled_bytes = 0
        uploads[-1].append(place)
        filled_bytes += sizes[place]
    return uploads
