"""Converts records to Iceberg table rows according to the topic setting ``raylog.table.schema``.

Each row has the record's partition, offset, timestamp, key and headers. The value becomes either one column or one
column per field. A record is rejected if it cannot be decoded, or if ``raylog.table.siblings`` denies it a sibling.
"""

from collections.abc import Collection, Iterable
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from raylog.model.errors import InvalidError
from raylog.model.settings.topic_config import (
    DOUBLE_NUMBERS,
    FROM_REGISTRY,
    KEEP_ENVELOPE,
    Siblings,
    TopicConfig,
    is_avro,
    written_schema,
)
from raylog.tables.rows.changes import ACTION, CHANGE_COLUMNS, ROW_KEY, UNAVAILABLE, Action
from raylog.tables.rows.debezium import Events, with_source_types
from raylog.tables.rows.displaced import dotted, holders
from raylog.tables.rows.fit import Part, fit
from raylog.tables.rows.former_names import with_numbers
from raylog.tables.rows.keys import Keys
from raylog.tables.rows.layout import Layout
from raylog.values.avro_schema import parse
from raylog.values.column_types import SchemaOf
from raylog.values.exact_avro import ExactAvro
from raylog.values.json_doubles import with_doubles
from raylog.values.json_groups import JsonGroup, json_groups
from raylog.values.json_objects import parsed
from raylog.values.json_schema import JsonSchema
from raylog.values.native.arrays import as_array
from raylog.values.registered import RegisteredJson
from raylog.values.schema_registry import SchemaRegistry, with_ids
from raylog.values.shapes import ANY, Shape, with_column
from raylog.values.variants import JSON_TEXT, as_numpy, only
from raylog.values.writer_groups import Encoded, by_writer, decoded


def _record(text: pa.DataType) -> pa.Schema:
    """Return the Arrow schema for Kafka records, with ``text`` (string or binary) as the type of the key and value."""
    headers = pa.list_(pa.struct([("key", pa.string()), ("value", pa.binary())]))
    timestamp = pa.timestamp("us", tz="UTC")
    columns = {"partition": pa.int32(), "offset": pa.int64(), "timestamp": timestamp, "key": text, "value": text}
    return pa.schema({**columns, "headers": headers})


_RECORD_SCHEMA: Final = _record(pa.binary())
REJECTED: Final = _RECORD_SCHEMA.append(pa.field("reason", pa.string()))
"""The schema of rejected records: the raw record and the reason for its rejection."""
_KEY_BYTES: Final = "_raylog_key_bytes"
"""Holds the keys that a ``key`` column of strings cannot."""
_KEY_JSON: Final = "_raylog_key_json"
_OPERATION: Final = "_raylog_op"
_EVENT_ROWS: Final = ("before", "after")
"""The fields of a Debezium event that have a row of the source table."""
_REASON_MAX: Final = 1_000
"""The maximum length of a rejection reason, in characters."""
_YEAR_10000_MS: Final = 253_402_300_800_000


class Rows(NamedTuple):
    rows: pa.Table
    """The converted records in their order, with all columns of ``layout``, and for upserts ``CHANGE_COLUMNS``."""
    rejected: pa.Table
    """The other records, each with the reason."""
    layout: Layout
    """The layout that the table must have before it takes the rows."""


class Columns:
    def __init__(
        self,
        schema: str,
        registry: SchemaRegistry | None = None,
        *,
        topic: str = "",
        is_upsert: bool = False,
        is_debezium: bool = False,
        json_options: Collection[str] = (),
        siblings: Siblings = "auto",
        lowers_names: bool = False,
    ) -> None:
        """Parse ``schema``, the value of ``raylog.table.schema``. Raises InvalidError if a required registry is
        missing, or if the schema cannot become columns."""
        written = written_schema(schema)
        is_binary = schema in FROM_REGISTRY or is_avro(written)
        self._has_fields = schema not in ("bytes", "text")
        self._has_ids = schema in FROM_REGISTRY
        self._registry, self._topic = registry if self._has_ids else None, topic
        self._is_upsert, self._is_debezium = is_upsert, is_debezium
        self._has_doubles, self._siblings = DOUBLE_NUMBERS in json_options, siblings
        self._fit = partial(fit, lowers_names=lowers_names)
        self._keeps_envelopes = KEEP_ENVELOPE in json_options and not is_debezium
        if is_debezium and not self._has_fields:
            raise InvalidError(
                "raylog.table.transform=debezium needs decoded values: set raylog.table.schema to json or registry."
            )
        # With binary values, keys stay binary: they may have the same encoding, which is valid UTF-8 only by chance.
        own = _record(pa.binary() if schema == "bytes" or is_binary else pa.string())
        self._own = pa.schema([field for field in own if field.name != "value" or not self._has_fields])
        self._json = JsonSchema({} if is_binary else written)
        self._declared = _declaration(self._json.fields)
        self._schema_of: SchemaOf | None = None
        if is_avro(written):
            avro = ExactAvro(*parse(written))
            self._declared, self._schema_of = _declaration(avro.fields), lambda _: (avro, 0)
        elif self._has_ids:
            if registry is None:
                raise InvalidError(
                    "The table needs a schema registry: register a schema in the built-in one (--registry), or set "
                    "'schema_registry' in the configuration file."
                )
            self._schema_of = registry.table_schema_of

    @classmethod
    def of(cls, settings: TopicConfig, topic: str, registry: SchemaRegistry | None = None) -> Columns:
        return cls(
            settings.table_schema,
            registry,
            topic=topic,
            is_upsert=settings.table_mode == "upsert",
            is_debezium=settings.table_transform == "debezium",
            json_options=settings.table_json,
            siblings=settings.table_siblings,
            lowers_names=settings.table_column_names == "lower",
        )

    @property
    def first(self) -> pa.Schema:
        """The columns with which the topic's Iceberg table is created: the standard ones, such as ``offset``, and those
        that the configured schema declares. If names alone do not identify the latter, the first records add them."""

        def with_declared(schema: pa.Schema) -> pa.Schema:
            return self._fit(Layout.of(schema), self._own.empty_table(), [self._declared])[1].schema

        own = self._own.append(CHANGE_COLUMNS.field(ROW_KEY)) if self._is_upsert else self._own
        schema = own if self._is_debezium else with_declared(own)
        return schema if with_declared(schema) == schema else own

    def rows(self, records: pa.Table, layout: Layout) -> Rows:
        """Convert Kafka records, whose keys and values are bytes, to rows for a table that now has ``layout``."""
        records = _with_times(records)
        reasons: dict[int, str] = {}
        left, positions = records, np.arange(len(records))
        while True:
            rows, needed, misfits = self._converted(left, layout)
            denied = self._denied(left, rows, layout, needed)
            reasons |= {int(positions[at]): reason for at, reason in (denied | misfits).items()}
            if not denied:
                break
            # The denied records have shaped the layout, so the others are converted again without them.
            positions = np.delete(positions, list(denied | misfits))
            left = records.take(positions)
        if not reasons:
            return Rows(rows, REJECTED.empty_table(), needed)
        failed = sorted(reasons)
        kept = rows.take(np.delete(np.arange(len(rows)), list(misfits))) if misfits else rows
        return Rows(kept, rejected(records.take(failed), (reasons[at] for at in failed)), needed)

    def _denied(self, records: pa.Table, rows: pa.Table, layout: Layout, needed: Layout) -> dict[int, str]:
        """Return the reason, by index, for each record with a value that may not go to a sibling column."""
        if self._siblings == "never":
            return {
                at: f"The column '{dotted(path)}' cannot hold the record's value, and raylog.table.siblings is never."
                for holder in holders(needed.root)
                for path, positions in holder.displaced(rows)
                for at in positions.tolist()
            }
        if self._siblings == "always" or not self._json.shape.fields:
            return {}
        # A sibling that the table already has continues to be filled, because queries may rely on it.
        present = {holder.path for holder in holders(layout.root) if holder.column.sibling_of}
        found = (one for holder in holders(needed.root) if holder.path not in present for one in holder.displaced(rows))
        if not (suspects := sorted({at for _, positions in found for at in positions.tolist()})):
            return {}
        values, _ = parsed(as_array(records["value"].take(suspects)).cast(pa.binary()), is_exact=False)
        return {at: why for at, value in zip(suspects, values, strict=True) if (why := self._json.wrong_type(value))}

    def _converted(self, records: pa.Table, layout: Layout) -> tuple[pa.Table, Layout, dict[int, str]]:
        """Return a row for each record, the rows' layout, and the reason for each record that cannot be decoded."""
        misfits: dict[int, str] = {}
        parts, declared = self._parts(records, layout, misfits) if self._has_fields else ([], [])
        if self._registry and not self._is_debezium:
            layout = with_numbers(layout, parts, self._registry, f"{self._topic}-value")
        keys = self._keys(records, layout, misfits)
        own = self._own_columns(records, keys, layout, misfits)
        events = Events(parts, len(records), with_deleted_rows=not self._is_upsert) if self._is_debezium else None
        if events:
            misfits |= events.misfits
            parts, declared = events.parts, [shape.field(name) for shape in declared for name in _EVENT_ROWS]
        if self._has_doubles:
            expected = [with_column(ANY, layout.fields), *declared]
            parts = [
                replace(one, values=with_doubles(one.values, expected)) if one.is_inferred else one for one in parts
            ]
        if self._is_upsert:
            rows, layout = self._changes(layout, own, keys, parts, events, misfits)
        elif events:
            own |= {_OPERATION: events.operations(), UNAVAILABLE: pa.nulls(len(records), pa.list_(pa.string()))}
            rows, layout = self._fit(layout, pa.table(own), parts)
            at = rows.column_names.index(UNAVAILABLE)
            rows = rows.set_column(at, rows.field(at), events.unavailable(layout).cast(rows.field(at).type))
        else:
            rows, layout = self._fit(layout, pa.table(own), [self._declared, *parts])
        return rows, layout, misfits

    def _keys(self, records: pa.Table, layout: Layout, misfits: dict[int, str]) -> Keys:
        keys = Keys(records, has_one_type=self._is_debezium)
        if self._has_fields or self._is_upsert:
            keys.decode_envelopes()
        if self._registry and not layout.has_raw_keys:
            reasons = keys.decode_registered(self._registry, f"{self._topic}-key", is_optional=not self._is_upsert)
            misfits |= reasons if self._is_upsert else {}
        return keys

    def _own_columns(
        self, records: pa.Table, keys: Keys, layout: Layout, misfits: dict[int, str]
    ) -> dict[str, pa.Array]:
        """Return the columns that are no fields of the values. The further ones for keys exist only once needed."""
        own = {}
        for name in self._own.names:
            wanted = (layout.schema if name in layout.schema.names else self._own).field(name).type
            own[name] = _cast(name, as_array(records[name]), wanted, {} if name == "key" else misfits)
        if own["key"].null_count > records["key"].null_count:
            own[_KEY_BYTES] = only(records["key"].combine_chunks(), as_numpy(own["key"].is_null()))
        if (readable := keys.readable()).null_count < len(records):
            own[_KEY_JSON] = readable
        return own

    def _changes(
        self,
        layout: Layout,
        own: dict[str, pa.Array],
        keys: Keys,
        parts: list[Part],
        events: Events | None,
        misfits: dict[int, str],
    ) -> tuple[pa.Table, Layout]:
        """Return rows with ``CHANGE_COLUMNS``, and their layout. Add the records without a key to ``misfits``."""
        canonical, key_fields = keys.canonical(layout.key_fields)
        if key_fields != layout.key_fields:
            layout = replace(layout, key_fields=key_fields)
        own = own | {ROW_KEY: canonical.fill_null(b"")}
        if events:
            own["timestamp"] = events.times(own["timestamp"], canonical)
            rows, layout = self._fit(layout, pa.table(own), parts)
            actions = events.actions()
            marks = events.marks(layout, keys)
        else:
            rows, layout = self._fit(layout, pa.table(own), [self._declared, *parts])
            actions = np.full(len(rows), Action.DELETE)
            for has_value in (
                [one.positions for one in parts] if self._has_fields else [as_numpy(own["value"].is_valid())]
            ):
                actions[has_value] = Action.UPSERT
            marks = {name: pa.nulls(len(rows)) for name in CHANGE_COLUMNS.names if name not in (ROW_KEY, ACTION)}
            if _KEY_JSON not in rows.column_names and not layout.has_raw_keys and keys.resemble_ids(except_at=misfits):
                layout = replace(layout, has_raw_keys=True)
        for position in np.flatnonzero(as_numpy(canonical.is_null()) & (actions != Action.TRUNCATE)).tolist():
            misfits.setdefault(position, "The record has no key, which raylog.table.mode=upsert needs.")
        for name, column in {ACTION: pa.array(actions), **marks}.items():
            rows = rows.append_column(name, column.cast(CHANGE_COLUMNS.field(name).type))
        return rows, layout

    def _parts(self, records: pa.Table, layout: Layout, misfits: dict[int, str]) -> tuple[list[Part], list[Shape]]:
        """Decode the records' values, and add the reason for each failure to ``misfits``. Also return the shapes that
        their JSON Schemas declare."""
        values = as_array(records["value"])
        known = _in_events(layout.fields) if self._is_debezium else layout.fields
        if self._schema_of is None:
            found = json_groups(values, known, self._json, is_enforced=True, keeps_envelopes=self._keeps_envelopes)
            return _json_parts(np.arange(len(values)), found, misfits), [self._json.shape]
        values = with_ids(values, records["headers"].combine_chunks()) if self._has_ids else values
        groups, reasons = by_writer(values, self._schema_of)
        misfits |= reasons
        parts, declared = [], []
        for group in groups:
            if isinstance(group.writer, RegisteredJson):
                found = json_groups(group.payloads, known, group.writer.schema, keeps_envelopes=self._keeps_envelopes)
                declared.append(group.writer.schema.shape)
                parts += _json_parts(group.positions, found, misfits, group.writer.name)
            else:
                typed = typed_parts(group, misfits)
                parts += with_source_types(typed, group.writer) if self._is_debezium else typed
        return parts, declared


def _in_events(fields: pa.StructType) -> pa.StructType:
    """Return a table's fields at the places where Debezium's events have them.

    The placeholder for an unchanged array can be a list of integers, which the decoder must not convert to doubles. So
    such a column appears as a list of JSON text, to which nothing is converted.
    """
    doubles = pa.list_(pa.float64())
    row = pa.struct([one.with_type(pa.list_(JSON_TEXT)) if one.type == doubles else one for one in fields])
    return pa.struct(dict.fromkeys(_EVENT_ROWS, row))


def _declaration(fields: pa.StructType) -> Part:
    return Part([], pa.nulls(0, fields))


def _json_parts(
    positions: np.ndarray, found: tuple[list[JsonGroup], dict[int, str]], misfits: dict[int, str], name: str = ""
) -> list[Part]:
    groups, reasons = found
    misfits |= {int(positions[at]): reason for at, reason in reasons.items()}
    return [
        Part(positions[one.positions], one.values, name if len(one.values) else "", is_inferred=one.is_inferred)
        for one in groups
    ]


def typed_parts(group: Encoded, misfits: dict[int, str]) -> list[Part]:
    """Decode the values of an Avro or Protobuf schema, and add the reason for each failure to ``misfits``."""
    usual, reasons = decoded(group)
    found = [usual]
    if reasons and (fallback := getattr(group.writer, "fallback", None)):
        is_left = np.isin(group.positions, list(reasons))
        unusual, reasons = decoded(Encoded(fallback, group.positions[is_left], group.payloads.filter(is_left)))
        found.append(unusual)
    misfits |= reasons
    return [Part(one.positions, one.values, getattr(group.writer, "name", "")) for one in found if len(one.values)]


def rejected(records: pa.Table, reasons: Iterable[str]) -> pa.Table:
    """Return rows for a topic's Iceberg table of rejected records: each raw record, with the reason for rejecting
    it."""
    # A reason may quote a lone surrogate or an entire value, so sanitise and truncate it.
    texts = [reason[:_REASON_MAX].encode(errors="replace").decode() for reason in reasons]
    return (
        _with_times(records.select(_RECORD_SCHEMA.names))
        .append_column("reason", pa.array(texts, pa.string()))
        .cast(REJECTED)
    )


def _with_times(records: pa.Table) -> pa.Table:
    """Replace timestamps after the year 9999 with null. Producers may send them, but query engines cannot read them."""
    times = records["timestamp"]
    known = pc.if_else(pc.less(times.cast(pa.int64()), _YEAR_10000_MS), times, pa.scalar(None, times.type))
    return records.set_column(records.column_names.index("timestamp"), "timestamp", known)


def _cast(name: str, column: pa.Array, wanted: pa.DataType, misfits: dict[int, str]) -> pa.Array:
    """Cast an Arrow column, such as the records' keys, to the type ``wanted``. In a cast to string, a value that is not
    valid UTF-8 becomes null, and ``misfits`` gets a rejection reason under its row index."""
    try:
        return column.cast(wanted)
    except pa.ArrowInvalid:
        texts: list[str | None] = []
        for position, value in enumerate(column.to_pylist()):
            try:
                texts.append(None if value is None else value.decode())
            except UnicodeDecodeError:
                texts.append(None)
                misfits.setdefault(position, f"The {name} is not text in UTF-8.")
        return pa.array(texts, wanted)
