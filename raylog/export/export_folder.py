"""Manages an export's destination directory: its lock, saved state and partition directories.

The directory has no ``meta.properties`` until the export is complete, so a broker cannot start on it early. A running
export holds the same lock file as a Kafka broker, so the two never use the directory concurrently. Once a broker has
started on the directory, exports refuse to modify it.
"""

import fcntl
import json
import os
import shutil
import uuid
from collections.abc import Collection
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

from raylog.export.formats import metadata_records, share_state
from raylog.export.formats.text_files import CLEAN_SHUTDOWN, META_PROPERTIES, PARTITION_METADATA
from raylog.export.kafka_log import write_text
from raylog.model.errors import InvalidError
from raylog.model.routing import GroupsTopic

STATE_NAME: Final = "raylog-export.json"
_LOCK_NAME: Final = ".lock"
_IGNORED: Final = (_LOCK_NAME, f"{STATE_NAME}.tmp", "lost+found")
_REMOVED: Final = ".raylog-removed"
_QUORUM_STATE: Final = "quorum-state"
"""A KRaft controller writes this file on its first start."""
_VERSION: Final = 1


@dataclass(slots=True, kw_only=True)
class ExportState:
    """The state that an export saves in order to resume, because it cannot be derived from the copied logs."""

    cluster_id: str
    directory_id: uuid.UUID = field(default_factory=uuid.uuid4)
    """Kafka's ``directory.id`` for the log directory."""
    cleaned: dict[str, int] = field(default_factory=dict)
    """The number of the last segment that log compaction had written, by partition directory. A change shows that the
    partition was compacted again, so its export may have to restart."""


class ExportFolder:
    def __init__(self, path: Path) -> None:
        self.path = path.absolute()
        self._lock = -1
        self._state: ExportState | None = None

    @property
    def state(self) -> ExportState:
        assert self._state is not None, "the folder is not open"
        return self._state

    @property
    def is_open(self) -> bool:
        return self._lock >= 0

    def check(self) -> None:
        """Raise InvalidError if the path cannot be used as an export destination."""
        if self.path.exists() and not self.path.is_dir():
            raise InvalidError(f"{self.path} is not a folder: choose another path with --to.")
        if (self.path / metadata_records.FOLDER / _QUORUM_STATE).exists():
            raise InvalidError(
                f"Apache Kafka has been started on {self.path}, so it may have records of its own: export to an empty "
                "folder."
            )
        if self.path.is_dir() and not (self.path / STATE_NAME).exists():
            others = sorted(entry.name for entry in self.path.iterdir() if entry.name not in _IGNORED)
            if others:
                raise InvalidError(
                    f"{self.path} contains '{others[0]}', which is not part of an export: choose an empty folder with "
                    "--to."
                )

    def open(self, cluster_id: str) -> None:
        """Create and lock the export directory, and load any saved state. A completed export is marked as incomplete
        again, so that Kafka cannot start on it while it is updated.

        Raises InvalidError if the directory is in use, holds another cluster's export, or is otherwise unsuitable.
        """
        self.check()
        self.path.mkdir(parents=True, exist_ok=True)
        self._lock = os.open(self.path / _LOCK_NAME, os.O_RDWR | os.O_CREAT, 0o644)
        try:
            fcntl.lockf(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            raise InvalidError(
                f"{self.path} is in use by another export or by Apache Kafka: stop that process first."
            ) from None
        self._state = self._load() or ExportState(cluster_id=cluster_id)
        if self._state.cluster_id != cluster_id:
            raise InvalidError(f"{self.path} contains the export of another cluster: choose an empty folder with --to.")
        self.save()
        for name in (META_PROPERTIES, CLEAN_SHUTDOWN):
            (self.path / name).unlink(missing_ok=True)
        for removed in list(self.path.glob(f"*{_REMOVED}")):
            shutil.rmtree(removed)
        for topic in (GroupsTopic, share_state.TOPIC):  # completing an export adds records that the cluster lacks
            for metadata in list(self.path.glob(f"{topic}-*/{PARTITION_METADATA}")):
                self.remove_log(metadata.parent.name)

    def close(self) -> None:
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1

    def save(self) -> None:
        values = {"version": _VERSION, **asdict(self.state)}
        write_text(self.path / STATE_NAME, json.dumps(values, default=str))

    def log(self, name: str) -> Path:
        return self.path / name

    def remove_log(self, name: str) -> None:
        """Delete a partition directory. It is renamed first, so that no export resumes a partly deleted log."""
        with suppress(FileNotFoundError):
            (self.path / name).rename(removed := self.path / f"{uuid.uuid4().hex}{_REMOVED}")
            shutil.rmtree(removed)

    def remove_others(self, names: Collection[str]) -> None:
        """Delete the exported partition directories that are not in ``names``. They belong to deleted topics, and a
        Kafka broker would treat them as stray partitions."""
        for metadata in list(self.path.glob(f"*/{PARTITION_METADATA}")):
            if metadata.parent.name not in names:
                self.remove_log(metadata.parent.name)

    def _load(self) -> ExportState | None:
        path = self.path / STATE_NAME
        if not path.exists():
            return None
        try:
            values = json.loads(path.read_text())
            if values["version"] != _VERSION:
                raise InvalidError(
                    f"{path} was written by a newer Raylog version: use that version, or export to an empty folder."
                )
            return ExportState(
                cluster_id=values["cluster_id"],
                directory_id=uuid.UUID(values["directory_id"]),
                cleaned=dict(values["cleaned"]),
            )
        except (ValueError, KeyError, TypeError) as error:
            raise InvalidError(f"{path} cannot be read ({error!r}): export to an empty folder.") from error
