"""Golden files: samples of every format that is written to the bucket or a WAL volume.

A golden file is never regenerated, because users' buckets contain data in its format. ``python -m tests.golden`` writes
only the missing files. When a format changes, give it a new version in the code, and add a ``Golden`` for that version.
Keep the previous one as read-only (``write=None``) for as long as Raylog reads it.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

FILES = Path(__file__).parent / "files"


@dataclass(frozen=True, slots=True, kw_only=True)
class Golden:
    """One version of one format."""

    file: str
    """``{format}-v{version}.bin``."""
    section: str
    """The heading of docs/format.md under which it is described."""
    read: Callable[[bytes], Any]
    """Decodes the bytes with Raylog's reader. Raises CorruptError."""
    value: Any
    """The expected result of ``read``."""
    write: Callable[[], bytes] | None = None
    """Encodes ``value`` with Raylog's current writer. None if Raylog now writes a later version."""
    newer: Mapping[str, Callable[[bytes], bytes]] = field(default_factory=dict)
    """Functions that produce bytes as a newer Raylog might write them, with valid checksums, keyed by the newer
    part."""
    has_version: bool = True
    """False for a part that takes its version from the enclosing format."""

    @property
    def path(self) -> Path:
        return FILES / self.file


def with_bytes(data: bytes, position: int, value: bytes) -> bytes:
    """Return ``data`` with the bytes at ``position`` overwritten by ``value``."""
    return data[:position] + value + data[position + len(value) :]
