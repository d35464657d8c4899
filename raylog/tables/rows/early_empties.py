"""Moves empty arrays and objects from the JSON text in ``_other`` to the columns that their fields have since got."""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from raylog.tables.rows.displaced import texts_with_empties
from raylog.tables.rows.filling import coalesced
from raylog.tables.rows.layout import LIST, MAP, STRUCT, Column
from raylog.tables.rows.sources import OTHER


class _MisfitError(Exception):
    """A value is not empty, or is of another kind than its column."""


def with_empties_moved(column: Column, values: pa.Array) -> pa.Array:
    """Return a column's values, which have Iceberg's Arrow types, with every empty value moved that can be."""
    if not any(OTHER in one.identities for one in column.walk()):
        return values
    if values.offset:
        values = pa.concat_arrays([values])  # Arrow cannot combine a mask with the offsets of a slice
    mask = values.is_null() if values.null_count else None
    if column.kind == LIST:
        items = with_empties_moved(column.children[0], values.values)
        return pa.LargeListArray.from_arrays(values.offsets, items, values.type, mask=mask)
    if column.kind == MAP:
        items = with_empties_moved(column.children[0], values.items)
        return pa.MapArray.from_arrays(values.offsets, values.keys, items, values.type, mask=mask)
    if column.kind != STRUCT:
        return values
    arrays = {one.name: with_empties_moved(one, values.field(at)) for at, one in enumerate(column.children)}
    if (other := _other(column)) and (moves := moves_of(column.children, arrays[other])):
        texts = arrays[other]
        indexes = pc.index_in(texts, pa.array(list(moves), texts.type))
        for name in {name for move in moves.values() for name in move}:
            moved = pa.array([move.get(name) for move in moves.values()], arrays[name].type).take(indexes)
            is_other = name == other
            arrays[name] = (
                pc.if_else(indexes.is_valid(), moved, texts) if is_other else coalesced([arrays[name], moved])
            )
    return pa.StructArray.from_arrays(list(arrays.values()), fields=list(values.type), mask=mask)


def moves_of(columns: Sequence[Column], texts: pa.Array) -> dict[str, dict[str, Any]]:
    """Return, for each of the ``texts`` that has values for the ``columns`` of its struct, the new values by column
    name. If ``_other`` is among the columns, they include the remaining text."""
    other = next((one.name for one in columns if OTHER in one.identities), None)
    moves = {}
    for text in texts_with_empties(texts):
        with suppress(ValueError, RecursionError, orjson.JSONEncodeError):  # another engine may have written anything
            fields = json.loads(text, parse_float=orjson.Fragment, parse_int=orjson.Fragment)
            moved, rest = _divided(columns, fields) if isinstance(fields, dict) else ({}, {})
            if moved:
                moves[text] = moved | ({other: orjson.dumps(rest).decode() if rest else None} if other else {})
    return moves


def _divided(columns: Sequence[Column], fields: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the empty values that have a column, by its name, and the remaining fields."""
    by_field = {one.name: column for column in columns for one in column.identities if not one.role}
    moved, rest = {}, dict(fields)
    for name, value in fields.items():
        if name in by_field and value is not None:
            with suppress(_MisfitError):
                moved[by_field[name].name] = _empty(by_field[name], value)
                del rest[name]
    return moved, rest


def _empty(column: Column, value: Any) -> Any:
    if value is None:
        return None
    if column.kind == LIST and isinstance(value, list):
        return [_empty(column.children[0], one) for one in value]
    if column.kind == MAP and isinstance(value, dict) and column.scalar == pa.string():
        return [(key, _empty(column.children[0], one)) for key, one in value.items()]
    if column.kind == STRUCT and isinstance(value, dict) and not column.meaning:
        moved, rest = _divided(column.children, value)
        if not (rest := {name: one for name, one in rest.items() if one is not None}):
            return moved
        if (other := _other(column)) and _is_empty(rest):
            return moved | {other: orjson.dumps(rest).decode()}
    raise _MisfitError


def _is_empty(value: Any) -> bool:
    if isinstance(value, dict | list):
        return all(map(_is_empty, value.values() if isinstance(value, dict) else value))
    return value is None


def _other(struct: Column) -> str | None:
    return next((one.name for one in struct.children if OTHER in one.identities), None)
