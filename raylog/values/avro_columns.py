"""Columns of values in Avro: a struct of the fields that their records have, with the types of the schema.

No value says by itself how it was written. So either all have the schema that the user gives, or each names its own one in a
registry.
"""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import pyarrow as pa

from raylog.values.avro_schema import AvroSchema, SchemaOf
from raylog.values.casts import cast, converted
from raylog.values.column_types import MisfitError, as_found, joined, widened, with_names

_PIECE_MAX: Final = 1 << 16
"""Values that are read at once. Objects in Python take ten times the room."""


def avro_struct_of(
    values: pa.Array, known: pa.StructType, schema_of: SchemaOf, *, may_grow: bool = True
) -> tuple[pa.StructArray, dict[int, str]]:
    """The fields of values in Avro, and by position why some do not fit. Those are null. ``known`` are the fields that there are.
    ``may_grow``: others are added, and narrower types widened. Otherwise they are skipped."""
    texts: list[bytes | None] = values.to_pylist()
    columns = _Columns(known, may_grow=may_grow)
    for value in texts:
        if value is not None:
            with suppress(MisfitError):
                columns.add(schema_of(value)[0])
    misfits: dict[int, str] = {}
    pieces = range(0, len(texts), _PIECE_MAX)
    parts = [columns.read(texts[first : first + _PIECE_MAX], first, schema_of, misfits) for first in pieces]
    return pa.concat_arrays(parts) if parts else pa.nulls(0, columns.known), misfits


class _Columns:
    """``known`` are the fields for values of all schemas that have been added and fit."""

    def __init__(self, known: pa.StructType, *, may_grow: bool) -> None:
        self.known = known
        self._present = {field.name for field in known}
        self._new = pa.struct([])
        """What the schemas have. No table has these types yet, so they can still become those that all values fit."""
        self._may_grow = may_grow
        self._refused: dict[AvroSchema, str | None] = {}
        """Why values of a schema do not fit, or None if they may."""

    def add(self, schema: AvroSchema) -> None:
        if schema in self._refused:
            return
        self._refused[schema] = None
        try:
            if self._may_grow:
                grown = with_names(joined(widened(self.known, schema.fields), schema.fields, "", True))
                self._new = new = widened(self._new, schema.fields, is_new=True)
                self.known = pa.struct([one if one.name in self._present else new.field(one.name) for one in grown])
            else:
                joined(self.known, as_found(self.known, schema.fields), "", True)
        except MisfitError as error:
            self._refused[schema] = str(error)

    def read(
        self, texts: Sequence[bytes | None], first: int, schema_of: SchemaOf, misfits: dict[int, str]
    ) -> pa.StructArray:
        """The fields of these values, the first of which has the position ``first``. ``misfits`` is added to."""
        objects: defaultdict[AvroSchema, dict[int, dict[str, Any]]] = defaultdict(dict)
        for position, value in enumerate(texts):
            if value is not None:
                try:
                    schema, start = schema_of(value)
                    objects[schema][position] = self._read(schema, value, start)
                except MisfitError as error:
                    misfits[first + position] = str(error)
        parts, places = [pa.nulls(1, self.known)], [0] * len(texts)
        for schema, found in objects.items():
            of_schema: dict[int, str] = {}
            start = sum(map(len, parts))
            parts += converted(list(found.values()), partial(self._converted, schema), [None], of_schema)
            for place, position in enumerate(found):
                places[position] = start + place
                if place in of_schema:
                    misfits[first + position] = of_schema[place]
        return pa.concat_arrays(parts).take(pa.array(places, pa.int64()))

    def _read(self, schema: AvroSchema, value: bytes, start: int) -> dict[str, Any]:
        """Raises MisfitError."""
        if reason := self._refused[schema]:
            raise MisfitError(reason)
        return schema.read(value, start)

    def _converted(self, schema: AvroSchema, objects: Sequence[dict[str, Any]]) -> pa.Array:
        """Raises ValueError, TypeError, OverflowError. The objects first get the types of their own schema, as Arrow would cut
        fractions off to make whole numbers of Python's."""
        return cast(pa.array(objects, as_found(self.known, schema.fields)), self.known)
