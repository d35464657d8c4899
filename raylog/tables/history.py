"""Notices that a user has rolled a table back, and finds the state that belongs to its current snapshot.

A rollback changes a table's rows but not its properties. Each of Raylog's snapshots therefore records the *state*: the
properties that describe its rows, such as the offsets. The property ``raylog.last-commit`` names the latest of these
snapshots. Other engines' commits and snapshot expiry leave the state valid, as long as the table descends from it.

A state that differs from the last commit's was set by hand, or by an earlier release, and its offsets are accepted.
Only the table's previous metadata files can show that an earlier release's last commit was undone.
"""

import json
import zlib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from typing import Final
from uuid import uuid4

from pyiceberg.serializers import FromInputFile
from pyiceberg.table import Table
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Operation, Snapshot, Summary

OFFSETS: Final = "raylog.offsets"
LAST_COMMIT: Final = "raylog.last-commit"
REWRITTEN: Final = "raylog.rewritten"
"""The number of rewrites that the rows have been through (``raylog.tables.rewriting``)."""
_OF_ROWS: Final = (
    "raylog.truncations",
    "raylog.primary-key",
    "raylog.source-tables",
    "raylog.missing-values",
    REWRITTEN,
)
"""What a table remembers of its rows. Unlike the offsets, no user sets it."""
STATE: Final = (
    OFFSETS,
    "raylog.baselines",
    *_OF_ROWS,
    "raylog.retry.done",
    "raylog.retry.moved",
    "raylog.retry.total",
    "raylog.retry.removed",
)
"""The properties that a rollback restores. Those that describe columns stay, as the table's schema does."""
_STATE_FILE: Final = "raylog.state-file"
_SUMMARY_BYTES_MAX: Final = 1024
"""A larger state goes to a file, because each commit rewrites the summaries of all snapshots."""

State = Mapping[str, str]
Position = tuple[int, int]


def position(snapshot: Snapshot) -> Position:
    """Return a snapshot's place in the order of commits. Format version 1 has no sequence numbers."""
    return snapshot.sequence_number or 0, snapshot.timestamp_ms


def state_of(properties: Mapping[str, str]) -> State:
    return {name: properties[name] for name in STATE if name in properties}


def offsets_of(state: State) -> dict[int, int]:
    return {int(partition): offset for partition, offset in json.loads(state[OFFSETS]).items()}


def state_file(snapshot: Snapshot) -> str | None:
    return _summary(snapshot).get(_STATE_FILE)


def has_state(snapshot: Snapshot) -> bool:
    return OFFSETS in _summary(snapshot) or _STATE_FILE in _summary(snapshot)


def recorded_state(table: Table, snapshot: Snapshot) -> State | None:
    """Return the state that a snapshot has recorded, unless another engine has removed its file as an orphan."""
    if (path := state_file(snapshot)) is None:
        return state_of(_summary(snapshot)) or None
    with suppress(FileNotFoundError), table.io.new_input(path).open() as file:
        return state_of(json.loads(zlib.decompress(file.read())))
    return None


def ancestors(snapshots: Mapping[int, Snapshot], snapshot_id: int | None) -> Iterator[Snapshot]:
    """Yield a snapshot and its ancestors, up to the first that is not among ``snapshots``."""
    while snapshot_id is not None and (snapshot := snapshots.get(snapshot_id)):
        yield snapshot
        snapshot_id = snapshot.parent_snapshot_id


def earlier_versions(table: Table) -> Iterator[TableMetadata]:
    """Yield those of the table's previous metadata files that can be read, the latest first."""
    for entry in reversed(table.metadata.metadata_log):
        with suppress(FileNotFoundError, PermissionError):
            yield FromInputFile.table_metadata(table.io.new_input(entry.metadata_file))


@dataclass(frozen=True, slots=True, kw_only=True)
class LastCommit:
    snapshot_id: int
    position: Position
    checksum: int
    """The checksum of the state that it committed."""
    recorded_from: Position
    """From here on, a snapshot without a state is another engine's. Before, it may be an earlier release's."""
    resumed_from: int | None = None
    """The checksum of the offsets that a rollback has restored, until another engine commits."""

    @classmethod
    def of(cls, properties: Mapping[str, str]) -> LastCommit | None:
        if LAST_COMMIT not in properties:
            return None
        stored = json.loads(properties[LAST_COMMIT])
        values = {name: stored[name] for name in cls.__slots__}
        values |= {name: tuple(stored[name]) for name in ("position", "recorded_from")}
        return cls(**values)


def record(table: Table, snapshot: Snapshot, state: State, *, resumes: bool) -> tuple[Snapshot, dict[str, str]]:
    """Return a new snapshot with ``state`` recorded in it, and the table properties to commit with it."""
    summary, text = dict(state), json.dumps(state)
    if len(text) > _SUMMARY_BYTES_MAX:
        summary = {_STATE_FILE: table.location_provider().new_metadata_location(f"raylog-state-{uuid4()}.zlib")}
        with table.io.new_output(summary[_STATE_FILE]).create(overwrite=True) as file:
            file.write(zlib.compress(text.encode(), 1))
    here, last = position(snapshot), LastCommit.of(table.properties)
    new = LastCommit(snapshot_id=snapshot.snapshot_id, position=here, checksum=_checksum(state), recorded_from=here)
    if last is not None and last.checksum == _checksum(table.properties):
        resumed_from = last.resumed_from if snapshot.parent_snapshot_id == last.snapshot_id else None
        new = replace(new, recorded_from=last.recorded_from, resumed_from=resumed_from)
    if resumes:
        new = replace(new, resumed_from=_checksum({OFFSETS: state[OFFSETS]}))
    assert snapshot.summary is not None
    recorded = Summary(snapshot.summary.operation, **_summary(snapshot) | summary)
    # The state is set in full, because a writer that opened the table before a rollback's target can commit after it.
    return snapshot.model_copy(update={"summary": recorded}), {**state, LAST_COMMIT: json.dumps(asdict(new))}


@dataclass(frozen=True, slots=True, kw_only=True)
class Rollback:
    state: State | None
    """The state that belongs to the current snapshot. None if unknown."""
    undone_id: int
    """The snapshot to which the table's properties belong."""


def find_rollback(table: Table) -> Rollback | None:
    """Return the rollback that has separated the table's rows from its properties, if any."""
    last, current_id = LastCommit.of(table.properties), table.metadata.current_snapshot_id
    if last is not None and last.checksum == _checksum(table.properties):
        return None if current_id == last.snapshot_id else _History(table).rollback_of(last)
    resumed_from = last.resumed_from if last is not None and current_id == last.snapshot_id else None
    if resumed_from == _checksum({OFFSETS: table.properties[OFFSETS]}):
        # The user has reset the offsets after a rollback from which Raylog had already resumed.
        return Rollback(state=recorded_state(table, table.current_snapshot()), undone_id=current_id)
    return _History(table).rollback_of_earlier_release()


def state_with_chosen_offsets(table: Table) -> State | None:
    """Return the state for a table whose offsets a user has set after a rollback, if its other properties still
    describe rows that the rollback has undone."""
    current = table.current_snapshot()
    # An upsert table has sequence numbers, and its last one stays if the undone snapshots expire.
    if current is None or table.format_version < 2 or position(current)[0] == table.metadata.last_sequence_number:
        return None
    for snapshot in ancestors({one.snapshot_id: one for one in table.snapshots()}, current.snapshot_id):
        if (recorded := recorded_state(table, snapshot)) is not None:
            present = state_of(table.properties)
            state = {name: value for name, value in present.items() if name not in _OF_ROWS}
            state |= {name: value for name, value in recorded.items() if name in _OF_ROWS}
            return None if state == present else state
        if snapshot.summary is None or snapshot.summary.operation != Operation.REPLACE:  # it may have changed rows
            break
    return None


class _History:
    """A table's snapshots. Where they do not suffice, previous metadata files supply expired ones, and states."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._snapshots = {one.snapshot_id: one for one in table.snapshots()}
        self._states: dict[int, State] = {}
        self._versions = earlier_versions(table)

    def rollback_of(self, last: LastCommit) -> Rollback | None:
        while not self._reaches_back(last) and self._read_version():
            pass
        if self._may_descend_from(last):
            return None
        while (state := self._current_state(last)) is None and self._read_version():
            pass
        return Rollback(state=state, undone_id=last.snapshot_id)

    def rollback_of_earlier_release(self) -> Rollback | None:
        """Find a rollback of the latest change of the state, unless that change was made by hand."""
        after, state = self._table.metadata, state_of(self._table.properties)
        while after.snapshots and (before := self._read_version()) is not None:
            if state_of(before.properties) == state:
                after = before
                continue
            own = after.current_snapshot()
            if own is None or has_state(own) or before.snapshot_by_id(own.snapshot_id) is not None:
                return None
            here = position(own)
            return self.rollback_of(
                LastCommit(snapshot_id=own.snapshot_id, position=here, checksum=_checksum(state), recorded_from=here)
            )
        return None

    def _line(self) -> list[Snapshot]:
        return list(ancestors(self._snapshots, self._table.metadata.current_snapshot_id))

    def _reaches_back(self, last: LastCommit) -> bool:
        return any(last.snapshot_id in (one.snapshot_id, one.parent_snapshot_id) for one in self._line())

    def _may_descend_from(self, last: LastCommit) -> bool:
        if self._reaches_back(last):
            return True
        line = self._line()
        if not line or any(map(has_state, line)) or position(line[-1]) < last.position:
            return False
        # Expiry has broken the line. That is a rollback only if the missing parent must be older than the last commit.
        first, (number, _) = line[-1], last.position
        if not number or (first.parent_snapshot_id is None and last.snapshot_id not in self._snapshots):
            return True
        between = sum(number < position(one)[0] < position(first)[0] for one in self._snapshots.values())
        return between < position(first)[0] - number - 1

    def _current_state(self, last: LastCommit) -> State | None:
        for snapshot in self._line():
            if has_state(snapshot):
                return recorded_state(self._table, snapshot)
            if position(snapshot) < last.recorded_from:
                return self._states.get(snapshot.snapshot_id)
        return None

    def _read_version(self) -> TableMetadata | None:
        """Learn from one more previous metadata file, and return it. Return None if there is none."""
        if (metadata := next(self._versions, None)) is not None and metadata.snapshots:
            # pyiceberg erases a snapshot's parent id when the parent expires, so the older copy is the better one.
            self._snapshots |= {one.snapshot_id: one for one in metadata.snapshots}
            if (newest := max(metadata.snapshots, key=position)).snapshot_id == metadata.current_snapshot_id:
                self._states[newest.snapshot_id] = state_of(metadata.properties)
        return metadata


def _summary(snapshot: Snapshot) -> dict[str, str]:
    return {} if snapshot.summary is None else dict(snapshot.summary.additional_properties)


def _checksum(properties: Mapping[str, str]) -> int:
    """Return a checksum of the state, which ignores how a user has formatted the offsets."""
    offsets = sorted(pair for pair in offsets_of(properties).items() if pair[1])
    return zlib.crc32(json.dumps({**state_of(properties), OFFSETS: offsets}).encode())
