"""Remembers the rows in which a null stands for a large value that no change has supplied.

The table's properties list a bounded sample of these rows. A row leaves the list when it gets its values or is deleted,
so a new snapshot of the source ends the warning. Once the list has been full, only the user can end it.
"""

import base64
import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from raylog.model.tables import TableWarning
from raylog.tables.remedies import listed, named
from raylog.tables.topic_table import TopicTable
from raylog.tables.upserts.places import Place, is_truncated
from raylog.tables.upserts.versions import Truncations

_MISSING: Final = "raylog.missing-values"
_UNLISTED: Final = "raylog.unlisted-missing-values"
ROWS_MAX: Final = 500
_KEY_BYTES_MAX: Final = 32 << 10

Missing = dict[bytes, tuple[Place, list[int]]]
"""By key, the place of a row and the field ids of the columns whose values it lacks."""


def missing_in(table: TopicTable) -> Missing:
    stored = json.loads(table.table.properties.get(_MISSING, "{}"))
    return {base64.b64decode(key): (tuple(place), columns) for key, (place, columns) in stored.items()}


def missing_after(before: Missing, updates: Iterable[Missing], truncations: Truncations) -> Mapping[str, str]:
    """Return the properties to commit. An update without columns means that the row no longer lacks a value."""
    rows = {**before, **{key: row for one in updates for key, row in one.items()}}
    stored: dict[str, object] = {}
    size_bytes = 0
    for key, (place, columns) in rows.items():
        if columns and len(stored) < ROWS_MAX and size_bytes < _KEY_BYTES_MAX and not is_truncated(place, truncations):
            stored[base64.b64encode(key).decode()] = place, columns
            size_bytes += len(key)
    properties = {_MISSING: json.dumps(stored, separators=(",", ":"))} if stored or before else {}
    is_full = len(stored) == ROWS_MAX or size_bytes >= _KEY_BYTES_MAX
    return properties | {_UNLISTED: "true"} if is_full else properties


def missing_values(table: TopicTable) -> Iterator[TableWarning]:
    rows, schema = missing_in(table), table.table.schema()
    names = {field.field_id: field.name for field in schema.fields}
    lacking = [found for _, columns in rows.values() if (found := names.keys() & columns)]
    has_unlisted = _UNLISTED in table.table.properties
    if lacking:
        columns = listed(named(names[one]) for one in sorted(set().union(*lacking)))
        lack = f"At least {'1 row lacks' if len(lacking) == 1 else f'{len(lacking)} rows lack'} a value in {columns}."
    elif has_unlisted:
        lack = "More rows have lacked a value than Raylog can track."
    else:
        return
    end = (
        f"Then remove the table property {_UNLISTED} to end this warning."
        if has_unlisted
        else "The warning ends when these rows have their values."
    )
    yield (
        "has nulls in place of large values.",
        f"{lack} Debezium omitted it as unchanged, but the table had no earlier version of the row.",
        f"Take a new Debezium snapshot of the source table. {end}",
    )
