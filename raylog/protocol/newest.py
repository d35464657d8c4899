"""Reads a message of any version as an object of its one class (``raylog.protocol.kafka``).

kio's reader fills objects of the class that it is given. So for each version it gets a subclass of the message's class, which has
the version's fields. Those that the version lacks are attributes of the subclass, with their defaults. So an old version is read
as fast as the newest, and whoever copies or compares the object takes it for one of the message's class. Fields that only the
version has are there too, for ``raylog.protocol.other_forms``.

kio reads messages without their records. ``put_records`` puts them back.
"""

from collections.abc import Callable, Sequence
from copy import copy
from dataclasses import Field, fields
from typing import Any

from kio.serial import entity_reader
from kio.static.protocol import Entity

from raylog.model.buffers import Buffer
from raylog.protocol.schema import FieldShape, fields_of_kind, shapes


def put_records(entity: Entity, records: Sequence[memoryview]) -> None:
    """Set the entity's records fields that are not null, in order. The entity must be new, as kio's entities must not change."""
    left = iter(records)
    for owner, name in fields_of_kind(entity, "records"):
        if getattr(owner, name) is not None:
            object.__setattr__(owner, name, next(left))


_OF_THE_VERSION = ("__dataclass_fields__", "__flexible__")
"""What only kio's reader needs to know of a version. The attributes are there while the reader is made."""


def reader_as(message: type[Entity], schema: type[Entity]) -> Callable[[Buffer, int], tuple[Any, int]]:
    """The reader of a version's ``schema`` that gives objects of the class ``message``."""
    if schema is message:
        return entity_reader(schema)
    made: list[Any] = []
    read = entity_reader(_version_of(message, schema, made))
    for subclass in made:
        for name in _OF_THE_VERSION:
            delattr(subclass, name)
    return read


def _version_of(message: Any, schema: Any, made: list[Any]) -> Any:
    known = {shape.name: shape for shape in shapes(message)}
    sent = {field.name: _sent(field, shape, known.get(field.name), made) for field, shape in _both(schema)}
    subclass = type(
        message.__name__,
        (message,),
        {
            **{name: shape.empty for name, shape in known.items() if name not in sent},
            "__slots__": tuple(sent.keys() - known.keys()),
            "__class__": property(lambda _: message),
            "__new__": lambda _, **values: message(**values),
            "__dataclass_fields__": sent,
            "__flexible__": schema.__flexible__,
        },
    )
    made.append(subclass)
    return subclass


def _both(schema: Any) -> list[tuple[Field[Any], FieldShape]]:
    return list(zip(fields(schema), shapes(schema), strict=True))


def _sent(field: Field[Any], shape: FieldShape, newest: FieldShape | None, made: list[Any]) -> Field[Any]:
    """The field with the message's own class for its structures."""
    if shape.entity is None or newest is None:
        return field
    kind: Any = _version_of(newest.entity, shape.entity, made)
    if shape.is_array:
        kind = tuple[kind, ...]
    own = copy(field)
    own.type = kind | None if shape.is_nullable else kind
    own.default = newest.default if shape.tag is not None else field.default
    return own
