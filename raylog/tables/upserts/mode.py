"""The committer's part of ``raylog.table.mode=upsert``: plans the tasks of each step, and commits their files."""

import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa
from pyiceberg.types import BinaryType

from raylog.model.errors import InvalidError
from raylog.model.settings.topic_config import FROM_REGISTRY, TopicConfig
from raylog.tables.file_io import delete_files
from raylog.tables.portions import Write
from raylog.tables.remedies import NEW_TABLE
from raylog.tables.rows.changes import ROW_KEY
from raylog.tables.tasks import IN_PROCESS, Tasks, results
from raylog.tables.topic_table import ConflictError, TopicTable
from raylog.tables.upserts import journal
from raylog.tables.upserts.compaction import compact
from raylog.tables.upserts.deleting import delete
from raylog.tables.upserts.missing_values import missing_after, missing_in
from raylog.tables.upserts.parquet import WRITE_PROPERTIES
from raylog.tables.upserts.places import merged, still_committed
from raylog.tables.upserts.primary_key import check_key
from raylog.tables.upserts.resolving import Resolved, Resolver
from raylog.tables.upserts.snapshots import Delta, Files, LiveFile
from raylog.tables.upserts.source_tables import check_truncations
from raylog.tables.upserts.staging import Staged, stage
from raylog.tables.upserts.versions import KeyRange, Origin, Source, Truncations

_TRUNCATIONS: Final = "raylog.truncations"
_KEY_FORM: Final = "raylog.key-form"
_CONFLICTS_MAX: Final = 2
_TASK_CHANGES_MAX: Final = 200_000
"""The number of changes in a key range, which determines the memory of its task."""
_TASK_ROWS: Final = 4_000_000
"""The number of a table's rows for which a further task is worth starting."""
_TASK_FILES: Final = 64
_TASK_REWRITE_BYTES: Final = 8 << 20
_HOURLY_CHANGES: Final = 500_000
"""Hourly maintenance compacts as much as a commit of this many changes per task does."""


def set_mode(table: TopicTable, mode: str) -> None:
    """Make a table an ``append`` or ``upsert`` table. Raises InvalidError if it has records in the other mode.

    The mark of an upsert table is its required key column, which also stops earlier releases from appending to it.
    """
    key = table.table.schema().as_struct().field_by_name(ROW_KEY)
    present = "upsert" if key is not None and key.required else "append"
    if present == mode:
        return
    if table.offsets:
        raise InvalidError(
            f"The table {'.'.join(table.table.name())} was written with raylog.table.mode={present}: restore that "
            f"setting, or {NEW_TABLE}"
        )
    with table.fencing() as change, change.update_schema(allow_incompatible_changes=True) as schema:
        if mode == "append":
            schema.delete_column(ROW_KEY)
        elif key is None:
            schema.add_column(ROW_KEY, BinaryType(), required=True)
        else:
            schema.update_column(ROW_KEY, required=True)


def _set_key_form(table: TopicTable, form: str) -> None:
    """Record the settings that determine canonical keys. Raises InvalidError if the table has rows under others,
    because updates would no longer find those rows."""
    present = table.table.properties.get(_KEY_FORM)
    if present == form:
        return
    if present and table.size_bytes:
        raise InvalidError(
            f"The keys of the table {'.'.join(table.table.name())} were decoded with {present}: restore those "
            f"settings, or {NEW_TABLE}"
        )
    with table.fencing() as change:
        change.set_properties({_KEY_FORM: form})


class Upserts:
    """The table holds the latest row of each key."""

    def __init__(
        self,
        settings: TopicConfig,
        journal_table: TopicTable,
        expects_late_changes: Callable[[], bool],
        rejected_ends: Callable[[], Mapping[int, int]] = dict,
    ) -> None:
        self._copies = settings.table_deletes == "copy-on-write"
        self._is_debezium = settings.table_transform == "debezium"
        uses_registry = "with" if settings.table_schema in FROM_REGISTRY else "without"
        self._key_form = f"raylog.table.transform={settings.table_transform}, {uses_registry} a registry"
        self._journal = journal_table
        self._expects_late_changes = expects_late_changes
        self._rejected_ends = rejected_ends

    @property
    def write(self) -> Write:
        return stage

    def prepare(self, table: TopicTable) -> None:
        for one in (table.table, self._journal.table):
            if one.metadata.format_version < 2:  # some catalogs still create version 1, which has no delete files
                one.transaction().upgrade_table_version(2).commit_transaction()
        _set_key_form(table, self._key_form)
        table.partition_by_time("none")
        if missing := {name: value for name, value in WRITE_PROPERTIES.items() if name not in table.table.properties}:
            table.table.transaction().set_properties(missing).commit_transaction()
        journal.prepare(self._journal, table)

    def commit(self, table: TopicTable, outputs: Sequence[Staged], offsets: Mapping[int, int], tasks: Tasks) -> None:
        try:
            properties = _check_mirror(table, outputs) if self._is_debezium else {}
        except InvalidError:
            self.discard(table, outputs)  # every round stages the records again
            raise
        table.next_properties |= properties
        # Another engine's commit may have moved rows, so only the staged files can be used again.
        for conflicts in range(_CONFLICTS_MAX + 1):
            try:
                unused = self._apply(table, outputs, offsets, tasks)
                break
            except ConflictError:
                is_last = conflicts == _CONFLICTS_MAX or offsets.items() <= table.offsets.items()
                if is_last or not table.rebase() or not self._journal.rebase():
                    raise
        delete_files(table.table.io, unused, table.table.location())
        # After a switch to copy on write, some engines cannot read the table until its delete files are gone.
        changes = _HOURLY_CHANGES * tasks.width if self._copies else sum(one.count for one in outputs)
        compact(table, tasks, changes, copies=self._copies)

    def _apply(self, table: TopicTable, staged: Sequence[Staged], offsets: Mapping[int, int], tasks: Tasks) -> set[str]:
        """Commit staged changes, and return the paths of the staged files that the table does not use."""
        files, journal_files, target = Files(table.table), Files(self._journal.table), table.target
        new = [LiveFile(file) for one in staged for file in one.files]
        changes = [one.changes for one in staged if one.changes is not None]
        truncations = _truncations(table, staged)
        sources = [
            *changes,
            *_sources(new, Origin.NEW, table),
            *_sources(files.live, Origin.TABLE, table),
            *_sources(journal_files.live, Origin.JOURNAL, self._journal),
        ]
        committed = pa.table(
            {"partition": pa.array(table.offsets, pa.int32()), "offset": pa.array(table.offsets.values(), pa.int64())}
        )
        resolver = Resolver(
            target=target,
            journal=self._journal.target,
            sources=sources,
            truncations=truncations,
            is_debezium=self._is_debezium,
            offsets=committed,
            missing=missing_in(table),
            omits_nulls=any(one.omits_nulls for one in staged),
            rejected_ends=self._rejected_ends(),
        )
        resolved = _resolve(resolver, staged, tasks)

        superseded = defaultdict(list)
        for path, positions in (place for one in resolved for place in one.superseded):
            superseded[path].append(positions)
        truncating = truncations if any(one.truncations for one in staged) else {}
        affected = [one for one in (*files.live, *new) if truncating or one.path in superseded]
        works = [
            partial(delete, target, [(one, superseded[one.path]) for one in group], truncating, copies=self._copies)
            for group in self._groups(affected)
        ]
        delta = Delta(added=[one.file for one in new] + [file for one in resolved for file in one.files])
        delta.include(results(tasks if len(works) > 1 else IN_PROCESS, works))

        journal.append(self._journal, journal_files, [file for one in resolved for file in one.journal_files], tasks)
        with table.committing(offsets) as transaction:
            files.change(transaction, delta)
            if truncating:
                transaction.set_properties({_TRUNCATIONS: json.dumps(truncations)})
            if missing := missing_after(resolver.missing, (one.missing for one in resolved), truncations):
                transaction.set_properties(missing)
        return {one.path for one in changes} | {one.path for one in new} & delta.removed

    def _groups(self, files: Iterable[LiveFile]) -> Iterator[list[LiveFile]]:
        """Divide the files from which rows are deleted among tasks."""
        group, load = [], 0.0
        for one in files:
            group.append(one)
            rewriting = one.file.file_size_in_bytes / _TASK_REWRITE_BYTES if self._copies else 0
            load += max(1 / _TASK_FILES, one.file.record_count / _TASK_ROWS, rewriting)
            if load >= 1:
                yield group
                group, load = [], 0.0
        if group:
            yield group

    def paths(self, outputs: Sequence[Staged]) -> list[str]:
        changes = [one.changes.path for one in outputs if one.changes is not None]
        return [file.file_path for one in outputs for file in one.files] + changes

    def discard(self, table: TopicTable, outputs: Sequence[Staged]) -> None:
        delete_files(table.table.io, self.paths(outputs), table.table.location())

    def stores_field_ids(self, table: TopicTable) -> bool:
        return self._is_debezium and (bool(missing_in(table)) or journal.may_have_copies(self._journal))

    def tidy(self, table: TopicTable, now_ms: int, tasks: Tasks) -> None:
        compact(table, tasks, _HOURLY_CHANGES * tasks.width, copies=self._copies)
        journal.tidy(self._journal, now_ms, expects_late_changes=self._expects_late_changes())


def _sources(files: Iterable[LiveFile], origin: Origin, table: TopicTable) -> list[Source]:
    schema = table.table.schema().as_arrow()
    return [Source.of(one, origin, schema) for one in files]


def _truncations(table: TopicTable, staged: Iterable[Staged]) -> Truncations:
    """Return the table's truncations with the new ones. Those that a reset of its offsets has undone are left out."""
    stored = json.loads(table.table.properties.get(_TRUNCATIONS, "{}"))
    return merged([still_committed(stored, table.offsets), *(one.truncations for one in staged)])


def _check_mirror(table: TopicTable, staged: Sequence[Staged]) -> dict[str, str]:
    """Return what a mirror must remember of the staged changes. Raises InvalidError if they would make it wrong."""
    files, truncations = Files(table.table).live, _truncations(table, staged)
    rows = [each for one in staged for each in one.source_rows]
    new = [each for one in staged for each in one.source_truncations]
    sources = check_truncations(table, rows, new, truncations, has_rows=bool(files))
    return sources | check_key(table, files, [each for one in staged for each in one.keys], truncations)


def _resolve(resolver: Resolver, staged: Sequence[Staged], tasks: Tasks) -> list[Resolved]:
    ranges = _key_ranges(resolver.sources, staged, tasks.width)
    tasks = tasks if len(ranges) > 1 else IN_PROCESS
    works = (partial(replace(resolver, sources=_within(resolver.sources, keys)).resolve_range, keys) for keys in ranges)
    resolved = list(results(tasks, works))
    linked = {key for one in resolved for key in one.linked}
    if any(one.truncations for one in staged):
        resolved += results(tasks, [partial(resolver.resolve_truncated, linked)])
    elif linked:
        resolved += results(tasks, [partial(resolver.resolve_linked, linked)])
    return resolved


def _key_ranges(sources: Sequence[Source], staged: Sequence[Staged], width: int) -> list[KeyRange]:
    """Divide the keys into ranges with equally many changes: enough to bound a task's memory, and to share the search
    of a large table among ``width`` tasks."""
    samples = sorted((key, one.count / len(one.samples)) for one in staged for key in one.samples)
    if not samples:
        return []
    rows = sum(one.rows for one in _within(sources, KeyRange(samples[0][0], samples[-1][0] + b"\0")))
    totals = np.cumsum([weight for _, weight in samples])
    count = max(int(totals[-1]) // _TASK_CHANGES_MAX + 1, min(rows // _TASK_ROWS + 1, width))
    starts = sorted({b"", *(samples[np.searchsorted(totals, n * totals[-1] / count)][0] for n in range(1, count))})
    return list(map(KeyRange, starts, [*starts[1:], None]))


def _within(sources: Iterable[Source], keys: KeyRange) -> list[Source]:
    return [one for one in sources if keys.overlaps(one.key_min, one.key_max)]
