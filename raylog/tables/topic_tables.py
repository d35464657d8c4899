"""The committer of a topic's two tables: the main table, and a table of rejected records with their reasons.

Rejected records are committed first. If the writer crashes between the two commits, the next writer finds rejected
records beyond the main table's offsets, and skips them to avoid duplicates.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

import pyarrow as pa

from raylog.model.errors import RetryError
from raylog.model.settings.topic_config import DOUBLE_NUMBERS, TopicConfig
from raylog.tables import rewriting, rollbacks
from raylog.tables.catalog import Namespace, is_s3_tables
from raylog.tables.history import REWRITTEN
from raylog.tables.maintenance import begin_if_due
from raylog.tables.manifest_repair import repair_manifests
from raylog.tables.modes import Appends, Mode
from raylog.tables.portions import INFRASTRUCTURE_ERRORS, Job, LayoutChange, Written, write_records
from raylog.tables.retry import Retry
from raylog.tables.rows.columns import REJECTED, Columns
from raylog.tables.stored_layout import evolve
from raylog.tables.target import Shape
from raylog.tables.tasks import IN_PROCESS, Tasks
from raylog.tables.topic_table import Owner, TopicTable, table_name
from raylog.tables.upserts import journal
from raylog.tables.upserts.mode import Upserts, set_mode
from raylog.values.schema_registry import SchemaRegistry

if TYPE_CHECKING:
    from pyiceberg.catalog import Catalog

REJECTED_SUFFIX: Final = "_rejected"
_REJECTED_TABLE_SCHEMA: Final = REJECTED.insert(0, pa.field("topic", pa.string()))
"""The rejected table's schema. Tracing a record's producer needs the topic name, which may differ from the table's."""
_LAYOUT_ATTEMPTS: Final = 3
_SHAPES_MAX: Final = 32


class TopicTables:
    """Its methods raise RetryError if another writer has changed a table. The caller must then reopen the tables."""

    def __init__(
        self,
        catalog: Catalog,
        namespace: Namespace,
        topic: str,
        owner: Owner,
        settings: TopicConfig,
        registry: SchemaRegistry | None = None,
        tasks: Tasks = IN_PROCESS,
        missing: rollbacks.Missing = lambda _state, _offsets: "",
    ) -> None:
        """Open the topic's tables, creating the main table if necessary.

        Raises InvalidError if a table does not belong to this cluster, if the configured value format cannot be used,
        or if a table was rolled back and needs records that are ``missing``.
        """
        self._topic = topic
        self._catalog = catalog
        self._owner = owner
        self._tasks = tasks
        self._appends = Appends(settings)
        self._mode: Mode = self._appends
        self._shapes: deque[Shape] = deque(maxlen=_SHAPES_MAX)
        """The shapes that this committer has given the main table."""
        self._refused: list[tuple[Shape, str]] = []
        self._rewrites = settings.table_siblings == "rewrite" and DOUBLE_NUMBERS not in settings.table_json
        self._is_s3_tables = is_s3_tables(catalog, namespace)
        if self._is_s3_tables and settings.table_column_names == "auto":
            settings = replace(settings, table_column_names="lower")  # one capital hides the table from Athena
        name = table_name(topic.lower() if self._is_s3_tables else topic)
        table, place = TopicTable.find(catalog, (*namespace, name), owner)
        self._columns = partial(Columns.of, settings, topic, registry)
        first = self._columns().first  # this also validates the settings
        self.main = table or TopicTable.create(catalog, place, owner, first)
        self.rejected, self._rejected_identifier = TopicTable.find(catalog, (*namespace, name + REJECTED_SUFFIX), owner)
        rollbacks.resume(self.main, self.rejected, missing)
        self.retry = Retry(self, settings.table_retry, tasks)
        self._repair(self.main)
        self._is_behind = False
        set_mode(self.main, settings.table_mode)
        if settings.table_mode == "upsert":
            table, place = TopicTable.find(catalog, (*namespace, name + journal.SUFFIX), owner)
            table = table or TopicTable.create(catalog, place, owner, journal.SCHEMA)
            rollbacks.accept(table)
            self._repair(table)
            self._mode = Upserts(settings, table, self._expects_late_changes, self._rejected_ends)
        self._mode.prepare(self.main)
        rewriting.repeat_if_undone(self.main, tasks)
        self._already_rejected: Mapping[int, pa.Array] = {}
        if self.rejected is not None:
            self._repair(self.rejected)
            self._appends.prepare(self.rejected)
            self._already_rejected = self.rejected.beyond(self.main.offsets)
            # Since the main table was opened, another writer may have both rejected and retried the next records.
            is_ahead = any(offset > self.offsets.get(one, 0) for one, offset in self.rejected.offsets.items())
            if is_ahead and not self.main.rebase():
                raise RetryError("Another writer has changed the table while it was being opened.")

    def _repair(self, table: TopicTable) -> None:
        repair_manifests(table)  # before the key search of upserts relies on them
        if self._is_s3_tables:
            table.drop_upkeep_defaults()

    @property
    def offsets(self) -> Mapping[int, int]:
        """The next offset to write for each partition."""
        return self.main.offsets

    @property
    def size_bytes(self) -> int:
        """The total size of the current data files of the main table and the table of rejected records."""
        return self.main.size_bytes + (0 if self.rejected is None else self.rejected.size_bytes)

    def skip_deleted(self, starts: Mapping[int, int]) -> None:
        """Advance to the log start offsets wherever the rejected records are ahead, as after the main table was
        dropped. A retry waits for the main table to pass them, which it would never do in an empty partition."""
        ends = {} if self.rejected is None else self.rejected.offsets
        if passed := {one: at for one, at in starts.items() if self.offsets.get(one, 0) < min(at, ends.get(one, 0))}:
            self.main.append((), passed)

    def job(self, partitions: Iterable[int]) -> Job:
        """Return what a task needs to write records of these partitions."""
        return Job(
            topic=self._topic,
            columns=self._columns,
            write=self._mode.write,
            table=self.main.target,
            rejected=None if self.rejected is None else self.rejected.target,
            already_rejected={one: self._already_rejected[one] for one in self._already_rejected.keys() & partitions},
            refused=tuple(self._refused),
        )

    def add(self, records: pa.Table, offsets: Mapping[int, int]) -> None:
        """Write and commit records that are in memory. They continue from ``self.offsets``, up to ``offsets``."""
        while not self.adopt(written := write_records(self.job(offsets), [(records, "")])):
            self.discard(written)
        written.offsets = offsets
        self.commit([written], {})

    def may_rewrite(self, written: Written) -> bool:
        """Return whether adopting a result may rewrite the main table, which outdates all uncommitted results."""
        return self._rewrites and any(rewriting.needs_rewrite(change.layout) for change in written.changes)

    def is_outdated(self, written: Written) -> bool:
        return bool(written.rewritten != self.main.table.properties.get(REWRITTEN))

    def adopt(self, written: Written) -> bool:
        """Change the tables as a task's files require. Return False if the task must be repeated with a new job."""
        fits = not self.is_outdated(written) and all(
            change.after in self._shapes or (not self._rewrite(change, written) and self._evolve(change))
            for change in written.changes
        )
        if written.rejected_reason and not written.rejected_files:
            self.create_rejected()
            return False
        return fits

    def create_rejected(self) -> None:
        """Create the table of rejected records, unless it exists."""
        if self.rejected is None:
            table = TopicTable.create(self._catalog, self._rejected_identifier, self._owner, _REJECTED_TABLE_SCHEMA)
            self._appends.prepare(table)
            self.rejected = table

    def _rewrite(self, wanted: LayoutChange, written: Written) -> bool:
        """Rewrite the main table for a change of layout, if that keeps a field in one column. Return whether the task
        must be repeated."""
        if not (self._rewrites and rewriting.needs_rewrite(wanted.layout)):
            return False
        target = self.main.target
        if target.shape != wanted.before or target.evolved(wanted.layout).shape != wanted.after:
            return True
        paths, keeps_ids = self._mode.paths(written.outputs), self._mode.stores_field_ids(self.main)
        return rewriting.rewrite(self.main, wanted.layout, paths, self._tasks, keeps_ids=keeps_ids)

    def _evolve(self, wanted: LayoutChange) -> bool:
        """Commit a change of layout, unless it is outdated. Return whether the table then has the expected shape."""
        for _ in range(_LAYOUT_ATTEMPTS):
            if self.main.target.shape != wanted.before:
                return False
            try:
                with self.main.fencing() as change:
                    evolve(change, wanted.layout)
            except INFRASTRUCTURE_ERRORS:
                raise
            except Exception as error:  # noqa: BLE001  (catalogs raise anything)
                fault = f"{type(error).__name__}: {error}"
                with self.main.fencing():
                    pass  # if an empty commit fails too, the layout is not the cause
            else:
                if (shape := self.main.target.shape) != wanted.before:
                    self._shapes.append(shape)
                    return shape == wanted.after
                fault = "The catalog ignores the change of columns that it needs."
        self._refused.append((wanted.after, fault))
        return False

    def discard(self, written: Written) -> None:
        """Delete the files of a task whose result is not used. Maintenance removes any that remain."""
        self._mode.discard(self.main, written.outputs)
        if self.rejected is not None:
            self.rejected.target.delete(written.rejected_files)

    def commit(self, results: Sequence[Written], properties: Mapping[str, str]) -> None:
        """Commit adopted results, which continue from ``self.offsets`` in order, with properties for the main table."""
        offsets = {partition: offset for one in results for partition, offset in one.offsets.items()}
        if any(map(self.is_outdated, results)):
            raise RetryError("The table was rewritten while its files were being written.")
        _check_specs(self.main, (one.spec_ids[0] for one in results))
        if unfit := [one for one in results if one.rejected_files]:
            assert self.rejected is not None
            _check_specs(self.rejected, (one.spec_ids[1] for one in unfit))
            # An interrupted commit may have gone further, and its rows must remain below the table's offsets.
            ends = {one: max(offset, self.rejected.offsets.get(one, 0)) for one, offset in offsets.items()}
            self.rejected.append([file for one in unfit for file in one.rejected_files], ends)
        self.main.next_properties |= properties
        self._mode.commit(self.main, [output for one in results for output in one.outputs], offsets, self._tasks)

    def _rejected_ends(self) -> Mapping[int, int]:
        return self.rejected.offsets if self.rejected is not None and self.rejected.size_bytes else {}

    def _expects_late_changes(self) -> bool:
        return self._is_behind or (self.rejected is not None and self.rejected.size_bytes > 0)

    def tidy(self, now_ms: int, *, is_behind: bool = False) -> None:
        """Maintain the tables, at most once an hour: delete unreferenced and expired files, and merge small ones."""
        self._is_behind = is_behind
        rejected = None if self.retry.is_requested else self.rejected  # a retry would start over with merged files
        for table, mode in ((self.main, self._mode), (rejected, self._appends)):
            if table is not None and begin_if_due(table, now_ms):
                mode.tidy(table, now_ms, self._tasks)


def _check_specs(table: TopicTable, spec_ids: Iterable[int | None]) -> None:
    if any(spec_id != table.table.metadata.default_spec_id for spec_id in spec_ids):
        raise RetryError("The table's partitioning has changed while its files were being written.")
