"""Divides a bounded amount of memory between the sources of audit events, so that a flood displaces only itself."""

from collections.abc import Hashable
from typing import Any

Source = tuple[Hashable, ...]
"""Where an event comes from, from general to specific, such as its principal and then its host."""


class _Branch:
    """Counts the entries of one source, for each of its more specific sources."""

    __slots__ = ("by_count", "children", "count", "count_max")

    def __init__(self) -> None:
        self.count = 0
        self.children: dict[Hashable, _Branch] = {}
        self.by_count: dict[int, dict[Hashable, None]] = {}
        """The children's names, grouped so that the largest child is found in constant time."""
        self.count_max = 0

    def change(self, name: Hashable, step: int) -> _Branch:
        """Add 1 or -1 to a child's count, and return the child."""
        child = self.children.pop(name, None) or _Branch()
        if child.count:
            del self.by_count[child.count][name]
            if not self.by_count[child.count]:
                del self.by_count[child.count]
        child.count += step
        if child.count:
            self.children[name] = child
            self.by_count.setdefault(child.count, {})[name] = None
        if child.count > self.count_max or self.count_max not in self.by_count:
            self.count_max = child.count
        return child


class Shares[Key: Hashable]:
    """Tracks the sizes and sources of a collection's entries, and chooses the entries to evict.

    At each level, it evicts from the source with the most entries. So a source loses nothing while another has more.
    """

    def __init__(self) -> None:
        self._root = _Branch()
        self._entries: dict[Key, tuple[Source, int]] = {}
        self._size_bytes = 0

    def add(self, key: Key, source: Source, size_bytes: int) -> None:
        self.discard(key)
        self._entries[key] = source, size_bytes
        self._count(key, 1)

    def discard(self, key: Key) -> None:
        if key in self._entries:
            self._count(key, -1)
            del self._entries[key]

    def evict(self, size_bytes_max: int) -> list[Key]:
        """Remove entries until the others fit into ``size_bytes_max``, and return their keys in that order."""
        evicted = []
        while self._size_bytes > size_bytes_max:
            branch = self._root
            while branch.children:
                name: Any = next(reversed(branch.by_count[branch.count_max]))
                branch = branch.children[name]
            self.discard(name)
            evicted.append(name)
        return evicted

    def _count(self, key: Key, step: int) -> None:
        source, size_bytes = self._entries[key]
        self._size_bytes += step * size_bytes
        branch = self._root
        for name in (*source, key):
            branch = branch.change(name, step)
