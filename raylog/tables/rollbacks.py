"""Continues a topic's tables after a user has rolled one back, or stops them if records would be lost.

Nothing is committed to a table that stops, so that the user can still undo the rollback.
"""

from collections.abc import Callable, Mapping

from raylog.model.errors import InvalidError, RetryError
from raylog.tables.history import (
    LAST_COMMIT,
    OFFSETS,
    Rollback,
    State,
    ancestors,
    find_rollback,
    recorded_state,
    state_of,
    state_with_chosen_offsets,
)
from raylog.tables.remedies import NEW_TABLE
from raylog.tables.retry import is_moving, moved_count, removed_count
from raylog.tables.topic_table import TopicTable

Missing = Callable[[State, Mapping[int, int]], str]
"""Describes the records that the topic lacks between a table's earlier state and its offsets. Empty if it has all."""


def resume(main: TopicTable, rejected: TopicTable | None, missing: Missing) -> None:
    """Make the tables' properties match their rows. Raises InvalidError if that would lose or duplicate records."""
    rollback = find_rollback(main.table)
    state = state_of(main.table.properties) if rollback is None else _checked_state(main, rollback, missing)
    moved, before_retry = moved_count(state), None
    # An earlier release's retry has left no count in the table of rejected records.
    is_retry_lost = moved < moved_count(main.table.properties) and not is_moving(main.table.properties)
    if rejected is not None:
        has_removed = removed_count(rejected.table.properties, main) > moved
        _resume_rejected(rejected, main, moved)
        if has_removed:
            before_retry = _before_retry(rejected, main, moved)
            is_retry_lost = before_retry is None
    if rollback is not None:
        if is_retry_lost:
            raise _stopped(main, rollback, "it lacks retried records that the table of rejected records no longer has")
        main.resume(state)
    elif (chosen := state_with_chosen_offsets(main.table)) is not None:
        main.resume(chosen)
    if rejected is not None and before_retry is not None:
        if not main.rebase():  # the retry may instead be newer than this writer's view of the main table
            raise RetryError("Another writer has changed the table while it was being opened.")
        rejected.roll_back(*before_retry)


def _checked_state(main: TopicTable, rollback: Rollback, missing: Missing) -> State:
    if rollback.state is None:
        raise _stopped(main, rollback, "the offsets of its current snapshot are unknown")
    if records := missing(rollback.state, main.offsets):
        raise _stopped(main, rollback, f"the topic no longer has {records}")
    return rollback.state


def accept(table: TopicTable) -> None:
    """Continue with a table's current rows, whichever snapshot they come from."""
    if (rollback := find_rollback(table.table)) is not None:
        table.resume(rollback.state or state_of(table.table.properties))


def _resume_rejected(rejected: TopicTable, main: TopicTable, moved: int) -> None:
    """Accept a rollback of the rejected records, like a deletion of rows, unless a retry would move some twice."""
    if (rollback := find_rollback(rejected.table)) is None:
        return
    if removed_count(rollback.state or {}, main) < min(moved, removed_count(rejected.table.properties, main)):
        cause = "it now has records that a retry has moved to the main table"
        raise _stopped(rejected, rollback, cause, "Or roll the main table back to before that retry too.")
    accept(rejected)


def _before_retry(rejected: TopicTable, main: TopicTable, moved: int) -> tuple[int, State] | None:
    """Return the id and state of the last snapshot that has all rejected records but the first ``moved`` retried."""
    table = rejected.table
    for snapshot in ancestors({one.snapshot_id: one for one in table.snapshots()}, table.metadata.current_snapshot_id):
        if (state := recorded_state(table, snapshot)) is not None and removed_count(state, main) <= moved:
            return snapshot.snapshot_id, state
    return None


def _stopped(table: TopicTable, rollback: Rollback, cause: str, alternative: str = "") -> InvalidError:
    if table.table.snapshot_by_id(rollback.undone_id) is None:
        remedy = NEW_TABLE
    else:
        remedy = f"make snapshot {rollback.undone_id} current again, for example with Spark's set_current_snapshot."
    alternative = alternative or (
        f"To keep the rollback, without any records that are gone, set the table property {OFFSETS} to each "
        f'partition\'s highest offset in the table plus one, as in {{"0":42}}, and remove any {LAST_COMMIT}.'
    )
    name = ".".join(table.table.name())
    return InvalidError(f"The table {name} was rolled back, but {cause}: {remedy} {alternative}")
