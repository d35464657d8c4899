"""How rows get into a table, according to the topic setting ``raylog.table.mode``."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol

from raylog.model.settings.topic_config import TopicConfig
from raylog.tables.maintenance import expire_rows
from raylog.tables.merging import merge_small_files
from raylog.tables.portions import Write
from raylog.tables.target import Target
from raylog.tables.tasks import Tasks
from raylog.tables.topic_table import ConflictError, TopicTable

_CONFLICTS_MAX: Final = 4


class Mode(Protocol):
    @property
    def write(self) -> Write:
        """The step that runs in tasks. It must be picklable, and its outputs small."""
        ...

    def prepare(self, table: TopicTable) -> None:
        """Adapt the table to the topic's settings, before any file is written."""
        ...

    def commit(self, table: TopicTable, outputs: Sequence[Any], offsets: Mapping[int, int], tasks: Tasks) -> None:
        """Commit the outputs of ``write``, which are in each partition's order, together with the next offsets."""
        ...

    def paths(self, outputs: Sequence[Any]) -> list[str]:
        """Return the paths of the outputs' files."""
        ...

    def stores_field_ids(self, table: TopicTable) -> bool:
        """Return whether this mode has state that refers to the table's columns, which can then not be replaced."""
        ...

    def discard(self, table: TopicTable, outputs: Sequence[Any]) -> None:
        """Delete the files of outputs that were never part of a commit."""
        ...

    def tidy(self, table: TopicTable, now_ms: int, tasks: Tasks) -> None:
        """Do this mode's part of the hourly maintenance."""
        ...


@dataclass(frozen=True, slots=True)
class Appends:
    """Every record becomes a row."""

    settings: TopicConfig

    @property
    def write(self) -> Write:
        return Target.write

    def prepare(self, table: TopicTable) -> None:
        table.partition_by_time(self.settings.table_partitioning)

    def commit(self, table: TopicTable, outputs: Sequence[Any], offsets: Mapping[int, int], tasks: Tasks) -> None:
        # Only offsets that advance can show whether a commit that reported a conflict has in fact succeeded.
        advances = not offsets.items() <= table.offsets.items()
        for _ in range(_CONFLICTS_MAX if advances else 0):
            try:
                table.append(outputs, offsets)
                return
            except ConflictError:
                if not table.rebase():
                    raise
        table.append(outputs, offsets)

    def paths(self, outputs: Sequence[Any]) -> list[str]:
        return [file.file_path for file in outputs]

    def stores_field_ids(self, table: TopicTable) -> bool:
        return False

    def discard(self, table: TopicTable, outputs: Sequence[Any]) -> None:
        table.target.delete(outputs)

    def tidy(self, table: TopicTable, now_ms: int, tasks: Tasks) -> None:
        expire_rows(table, now_ms, self.settings.table_retention_ms)
        merge_small_files(table, tasks)
