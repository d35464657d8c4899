"""Wraps one Iceberg table of a topic, and tracks the offsets that it has reached.

**Each record is written exactly once.** The table's properties store the next offset of each partition, and change in
the same commit as the data files. A commit succeeds only if no other writer has added a snapshot since the table was
opened. Of two concurrent writers one therefore fails, and a crashed writer leaves only orphan files.

pyiceberg would retry a failed commit on top of the other writer's snapshot, which would duplicate records. This module
turns the failure into a RetryError before pyiceberg sees it. The commit may in fact have succeeded, if only its
response was lost. Reopening the table reveals the outcome.
"""

import contextlib
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final
from uuid import uuid4

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.exceptions import (
    CommitFailedException,
    ForbiddenError,
    NamespaceAlreadyExistsError,
    NoSuchNamespaceError,
    NoSuchTableError,
    TableAlreadyExistsError,
)
from pyiceberg.expressions import GreaterThanOrEqual
from pyiceberg.table.snapshots import Operation, Summary
from pyiceberg.table.update import AddSnapshotUpdate, RemovePropertiesUpdate, SetPropertiesUpdate

from raylog.model.errors import InvalidError, RetryError
from raylog.model.ids import TopicId
from raylog.tables import history
from raylog.tables.catalog import is_s3_tables
from raylog.tables.expiry import SNAPSHOT_AGE, SNAPSHOT_AGE_MS, expire_if_overdue
from raylog.tables.history import OFFSETS, State
from raylog.tables.new_snapshot import NewSnapshot
from raylog.tables.remedies import NEW_TABLE
from raylog.tables.target import Target

if TYPE_CHECKING:
    from pyiceberg.catalog import Catalog
    from pyiceberg.manifest import DataFile
    from pyiceberg.table import Table, Transaction

Identifier = tuple[str, ...]
"""A table identifier: the namespace levels followed by the table name."""

MERGE: Final = {"raylog.merge": "true"}
"""The snapshot properties of an overwrite that changes no rows."""
TIDIED: Final = "raylog.tidied-ms"
BOUNDS_CHECKED: Final = "raylog.bounds-checked"
"""The sequence number of the last snapshot whose column bounds are known to be true."""
_PARTITIONING: Final = "raylog.partitioning"
"""The time unit that was last applied to the partition spec. Any other partition field is the user's."""
_TIME_UNITS: Final = ("hour", "day", "month", "year")
_FORMAT_VERSION_MAX: Final = 2
_TOPIC_ID: Final = "raylog.topic-id"
_CLUSTER_ID: Final = "raylog.cluster-id"
_PARTITIONED_BY: Final = "timestamp"
_PROPERTIES: Final = {
    "commit.manifest-merge.enabled": "true",
    "write.metadata.previous-versions-max": "10",
    # With the default of 2 MiB, dictionaries of unique values take a third of the time, and enlarge the files.
    "write.parquet.dict-size-bytes": str(128 << 10),
}
"""Default table properties, which keep metadata small despite a snapshot every minute. Users may change them."""
_UPKEEP: Final = {SNAPSHOT_AGE: str(SNAPSHOT_AGE_MS), "write.metadata.delete-after-commit.enabled": "true"}
"""Further defaults, except in S3 Tables. The first would stop its maintenance, and it refuses the second's deletes."""
_INVALID_NAME_CHARACTER: Final = re.compile(r"[^A-Za-z0-9_]")


class ConflictError(RetryError):
    """Another writer has changed the table, or the response to a successful commit was lost."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Owner:
    """The cluster and topic that own a table."""

    cluster_id: str
    topic_id: TopicId
    others: Set[TopicId]
    """The cluster's other topics."""

    @property
    def properties(self) -> dict[str, str]:
        return {_CLUSTER_ID: self.cluster_id, _TOPIC_ID: str(self.topic_id)}

    def has(self, table: Table) -> bool:
        return bool(self.properties.items() <= table.properties.items())


class TopicTable:
    """An open Iceberg table. A commit fails if another writer has changed the table since it was opened."""

    def __init__(self, table: Table) -> None:
        if (version := table.metadata.format_version) > _FORMAT_VERSION_MAX:
            raise InvalidError(
                f"The table {'.'.join(table.name())} has Iceberg format version {version}, but Raylog writes only "
                f"versions 1 and 2: {NEW_TABLE}"
            )
        self.table = table
        self._catalog = table.catalog = _NoRetryCatalog(table.catalog)
        self.offsets = history.offsets_of(table.properties)
        """The next offset of each partition. The table has no records at or above these offsets."""
        self._stored_offsets = table.properties[OFFSETS]
        self.next_properties: dict[str, str] = {}
        """Properties to set in the next commit of offsets."""

    @classmethod
    def find(cls, catalog: Catalog, identifier: Identifier, owner: Owner) -> tuple[TopicTable | None, Identifier]:
        """Return (table, identifier) for the Iceberg table of the topic ``owner``. The table is None if not yet
        created.

        If a deleted topic's table occupies ``identifier``, that table is renamed. If another live topic's table does,
        the returned identifier has the topic id as a suffix. Raises InvalidError if the occupying table does not belong
        to this cluster.
        """
        table = _loaded(catalog, identifier)
        if table is not None and owner.has(table):
            return cls(table), identifier
        by_id = _with_id(identifier, str(owner.topic_id))
        other = _loaded(catalog, by_id)
        if other is not None and owner.has(other):
            return cls(other), by_id
        if table is None:
            return None, identifier
        topic_id = table.properties.get(_TOPIC_ID, "")
        if table.properties.get(_CLUSTER_ID) != owner.cluster_id:
            raise InvalidError(f"The table {'.'.join(identifier)} does not belong to this cluster: rename that table.")
        if topic_id in map(str, owner.others):
            return None, by_id
        catalog.rename_table(identifier, _with_id(identifier, topic_id))
        return None, identifier

    @classmethod
    def create(cls, catalog: Catalog, identifier: Identifier, owner: Owner, schema: pa.Schema) -> TopicTable:
        """Create an empty Iceberg table for the topic ``owner``, and its namespace if needed. Raises RetryError if
        another writer has just created the table.

        If the catalog's warehouse is a URL, the table gets a unique directory, because maintenance would delete the
        files of a renamed predecessor. Otherwise the catalog chooses the location, as S3 Tables always does.
        """

        def created() -> TopicTable:
            properties = {**_PROPERTIES, **owner.properties, OFFSETS: "{}"}
            warehouse, location = catalog.properties.get("warehouse", "").rstrip("/"), None
            if not is_s3_tables(catalog, identifier[:-1]):
                properties |= _UPKEEP
                if "://" in warehouse:
                    location = f"{warehouse}/{'/'.join(identifier)}-{uuid4().hex[:8]}-{owner.topic_id}"
            return cls(catalog.create_table(identifier, schema, location, properties=properties))

        try:
            try:
                return created()
            except NoSuchNamespaceError:
                _create_namespace(catalog, identifier[:-1])
                return created()
        except TableAlreadyExistsError as error:
            raise RetryError(f"Another writer has just created the table {'.'.join(identifier)}.") from error

    @property
    def schema(self) -> pa.Schema:
        return self.table.schema().as_arrow()

    @property
    def has_own_folder(self) -> bool:
        """Whether the table's directory is exclusive to this table."""
        return bool(self.table.location().endswith(f"-{self.table.properties[_TOPIC_ID]}"))

    @property
    def size_bytes(self) -> int:
        """The total size of the data files in the current snapshot."""
        snapshot = self.table.current_snapshot()
        summary = None if snapshot is None else snapshot.summary
        return 0 if summary is None else int(summary["total-files-size"] or 0)

    @property
    def target(self) -> Target:
        """The table as tasks need it. It is small, however many snapshots and Kafka partitions there are."""
        properties = {name: value for name, value in self.table.properties.items() if name != OFFSETS}
        update: dict[str, Any] = {"snapshots": [], "snapshot_log": [], "metadata_log": [], "refs": {}}
        update |= {"current_snapshot_id": None, "properties": properties, "schemas": [self.table.schema()]}
        return Target(self.table.metadata.model_copy(update=update), self.table.io)

    @contextlib.contextmanager
    def committing(self, offsets: Mapping[int, int]) -> Iterator[Transaction]:
        """Open a transaction that stores ``offsets``, the next offset of each Kafka partition, and expires old Iceberg
        snapshots. The caller must add a snapshot, because only that makes concurrent writers conflict.

        Raises ConflictError if another writer has changed the table since it was opened.
        """
        if self.table.properties.get(OFFSETS) != self._stored_offsets:  # a catalog's response may be newer
            raise ConflictError("The table has changed since it was opened: it has other offsets.")
        after = {**self.offsets, **offsets}
        stored = json.dumps(after, separators=(",", ":"))
        self._trim()
        with self.table.transaction() as change:
            yield change
            change.set_properties({**self.next_properties, OFFSETS: stored})
        self.offsets, self._stored_offsets, self.next_properties = after, stored, {}
        expire_if_overdue(self.table)

    @contextlib.contextmanager
    def fencing(self) -> Iterator[Transaction]:
        """Open a transaction that also adds an empty snapshot, so that it conflicts with any concurrent writer."""
        self._trim()
        with self.table.transaction() as change:
            yield change
            self._add_empty_snapshot(change)

    def append(self, files: Sequence[DataFile], offsets: Mapping[int, int]) -> None:
        """Commit data files together with the next offsets. Raises ConflictError."""
        with self.committing(offsets) as change:
            if files:
                with change._append_snapshot_producer({}) as snapshot:
                    for file in files:
                        snapshot.append_data_file(file)
            else:
                self._add_empty_snapshot(change)

    def _add_empty_snapshot(self, change: Transaction) -> None:
        """Add a snapshot that changes no file. If the table has none, DuckDB 2 cannot read pyiceberg's."""
        metadata, io = change.table_metadata, self.table.io
        current = metadata.current_snapshot()
        manifests = [] if current is None else current.manifests(io)
        live = [one for one in manifests if one.has_added_files() or one.has_existing_files()]
        NewSnapshot(metadata, io).add_to(change, Operation.APPEND, live, {})

    def resume(self, state: State) -> None:
        """Restore the properties that belong to the current snapshot after a rollback. Raises ConflictError."""
        # The snapshot may be from before its bounds were repaired.
        outdated = self.table.properties.keys() & {*history.STATE, BOUNDS_CHECKED} - state.keys()
        self._catalog.is_resuming = True
        try:
            with self.fencing() as change:
                change.set_properties(dict(state))
                if outdated:
                    change.remove_properties(*outdated)
        finally:
            self._catalog.is_resuming = False
        self.offsets, self._stored_offsets = history.offsets_of(state), state[OFFSETS]

    def roll_back(self, snapshot_id: int, state: State) -> None:
        """Return to an earlier snapshot, which has recorded ``state``. Raises ConflictError."""
        if snapshot_id != self.table.metadata.current_snapshot_id:
            self.table.manage_snapshots().set_current_snapshot(snapshot_id).commit()
        self.resume(state)

    def drop_upkeep_defaults(self) -> None:
        """Remove the defaults that do not suit S3 Tables, but that earlier releases set there too."""
        if names := [name for name, value in _UPKEEP.items() if self.table.properties.get(name) == value]:
            with self.fencing() as change:
                change.remove_properties(*names)

    def rebase(self) -> bool:
        """After a conflict, continue from the table's current state if the files written so far still belong there.
        That is so after a commit by another engine, but not after a rollback, or after another Raylog writer's records
        or maintenance."""

        def basis(table: Table) -> tuple[object, ...]:
            metadata = table.metadata
            own = {name: value for name, value in table.properties.items() if name.startswith("raylog.")}
            return metadata.table_uuid, metadata.format_version, metadata.default_spec_id, own

        current = self.table.catalog.load_table(self.table.name())
        if basis(current) != basis(self.table) or history.find_rollback(current) is not None:
            return False
        current.catalog = self.table.catalog
        self.table = current
        return True

    def partition_by_time(self, unit: str) -> None:
        """Partition new files by the ``hour``, ``day``, ``month`` or ``year`` of their records, or by ``none``. The
        partition spec changes only when ``unit`` does, and keeps the fields that other engines have added."""
        applied = self.table.properties.get(_PARTITIONING)
        if applied == unit:
            return
        source_id = self.table.schema().find_field(_PARTITIONED_BY).field_id
        present = {str(one.transform): one.name for one in self.table.spec().fields_by_source_id(source_id)}
        # Earlier releases did not record the unit.
        own = (applied,) if applied else () if unit in present else _TIME_UNITS
        outdated = [present[one] for one in own if present.get(one) == f"{_PARTITIONED_BY}_{one}"]
        is_missing = unit != "none" and unit not in present
        with self.table.transaction() as change:
            if outdated or is_missing:
                with change.update_spec() as update:
                    for name in outdated:
                        update.remove_field(name)
                    if is_missing:
                        update.add_field(_PARTITIONED_BY, unit, f"{_PARTITIONED_BY}_{unit}")
            change.set_properties({_PARTITIONING: unit})

    def _trim(self) -> None:
        """Drop the snapshot history that the next commit does not need from the in-memory table metadata. This saves
        time, because pyiceberg copies the metadata dozens of times per commit."""
        metadata, last = self.table.metadata, history.LastCommit.of(self.table.properties)
        if last is not None and last.snapshot_id == metadata.current_snapshot_id:  # or else it may show a rollback
            named = {ref.snapshot_id for ref in metadata.refs.values()}
            wanted = [one for one in metadata.snapshots if one.snapshot_id in named]
            self.table.metadata = metadata.model_copy(update={"snapshots": wanted, "snapshot_log": []})

    def beyond(self, offsets: Mapping[int, int]) -> dict[int, pa.Array]:
        """Return, by Kafka partition, the offsets of the rows at or above the partition's entry in ``offsets``.

        This is used on a topic's table of rejected records, which is committed before the main table. After a crash
        between the two commits, it finds the rows that must not be written again.
        """
        ahead = {partition for partition, offset in self.offsets.items() if offset > offsets.get(partition, 0)}
        if not ahead:
            return {}
        first = min(offsets.get(partition, 0) for partition in ahead)
        rows = self.table.scan(GreaterThanOrEqual("offset", first), ("partition", "offset")).to_arrow()
        grouped = rows.group_by("partition").aggregate([("offset", "list")])
        return {
            partition: found.values.filter(pc.greater_equal(found.values, offsets.get(partition, 0)))
            for partition, found in zip(grouped["partition"].to_pylist(), grouped["offset_list"], strict=True)
            if partition in ahead
        }


def has_checked_bounds(table: Table) -> bool:
    """Return whether the column bounds of all current files are known to be true."""
    current = table.current_snapshot()
    return current is None or table.properties.get(BOUNDS_CHECKED) == str(current.sequence_number or 0)


class _NoRetryCatalog:
    """Wraps a pyiceberg catalog to change how tables are committed.

    A conflicting commit raises RetryError, because pyiceberg's automatic retry would duplicate records. Commits that
    only merge files are labelled ``replace``, so that incremental readers can skip them. A snapshot that follows a
    checked one advances ``BOUNDS_CHECKED``, because its new files were checked when they were written. Each snapshot
    records the table's state (``raylog.tables.history``).
    """

    def __init__(self, catalog: Catalog) -> None:
        self._catalog: Catalog = catalog._catalog if isinstance(catalog, _NoRetryCatalog) else catalog
        self.is_resuming = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._catalog, name)

    def commit_table(self, table: Table, requirements: Any, updates: Iterable[Any]) -> Any:
        changes = list(map(_replacing, updates))
        if added := [index for index, one in enumerate(changes) if isinstance(one, AddSnapshotUpdate)]:
            # The response to an earlier commit may have included a rollback.
            if not self.is_resuming and history.find_rollback(table) is not None:
                raise ConflictError("The table has changed since it was opened: it was rolled back.")
            state = history.state_of(_properties_after(table, changes))
            snapshot, properties = history.record(table, changes[added[-1]].snapshot, state, resumes=self.is_resuming)
            changes[added[-1]] = AddSnapshotUpdate(snapshot=snapshot)
            if has_checked_bounds(table):
                properties[BOUNDS_CHECKED] = str(snapshot.sequence_number or 0)
            changes.append(SetPropertiesUpdate(updates=properties))
        try:
            return self._catalog.commit_table(table, requirements, tuple(changes))
        except CommitFailedException as error:
            raise ConflictError(f"The table has changed since it was opened: {error}") from error
        except ValueError as error:
            if "older than last sequence number" not in str(error):  # a later snapshot was added and then rolled back
                raise
            raise ConflictError(f"The table has changed since it was opened: {error}") from error


def _properties_after(table: Table, updates: Iterable[Any]) -> dict[str, str]:
    properties = dict(table.properties)
    for update in updates:
        if isinstance(update, SetPropertiesUpdate):
            properties |= update.updates
        elif isinstance(update, RemovePropertiesUpdate):
            properties = {name: value for name, value in properties.items() if name not in update.removals}
    return properties


def _replacing(update: Any) -> Any:
    """Relabel a snapshot with the properties ``MERGE`` as ``replace``, which pyiceberg cannot write itself. Other
    updates are returned unchanged."""
    if not isinstance(update, AddSnapshotUpdate) or update.snapshot.summary is None:
        return update
    summary = dict(update.snapshot.summary.model_dump())
    del summary["operation"]
    if not MERGE.items() <= summary.items():
        return update
    replaced = Summary(Operation.REPLACE, **summary)
    return AddSnapshotUpdate(snapshot=update.snapshot.model_copy(update={"summary": replaced}))


def _loaded(catalog: Catalog, identifier: Identifier) -> Table | None:
    try:
        return catalog.load_table(identifier)
    except NoSuchTableError:
        return None


def _with_id(identifier: Identifier, topic_id: str) -> Identifier:
    *namespace, name = identifier
    return (*namespace, f"{name}_{table_name(topic_id)}")


def _create_namespace(catalog: Catalog, levels: Identifier) -> None:
    """Create a namespace and its parents. Skip levels that exist or that only an administrator may create."""
    for end in range(1, len(levels) + 1):
        try:
            catalog.create_namespace(levels[:end])
        except NamespaceAlreadyExistsError, ForbiddenError:
            pass
        except Exception:  # if two tables create it concurrently, a SQL catalog raises its database's error
            if not catalog.namespace_exists(levels[:end]):
                raise


def table_name(topic: str) -> str:
    """Return the name of a topic's table, which query engines accept without quoting."""
    return _INVALID_NAME_CHARACTER.sub("_", topic)
