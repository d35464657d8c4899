"""Decodes any version of a message as an instance of its single message class (``raylog.protocol.kafka``).

kio's reader fills instances of the class that it is given. So for each version, it is given a generated subclass of the
message class that declares that version's fields. Fields that the version lacks are class attributes with their
defaults. An old version is therefore decoded as fast as the newest. Fields that only the old version has are available
too, for ``raylog.protocol.other_forms``.

**Beware:** ``type(request)`` and ``request.__class__`` differ for older versions. ``type(request)`` is the generated
subclass, while ``__class__`` is overridden to return the message class, so that copies and comparisons treat the object
as one of that class. The same holds for nested structures and responses, and even for the newest version if the message
class adds older fields. Dispatch with ``isinstance``, ``match`` or ``request.__class__``. A test such as
``type(request) is HeartbeatRequest``, or a dict lookup by ``type(request)``, works for the newest clients and fails for
older ones.

kio decodes large messages without their records (``raylog.protocol.guard``), and ``put_records`` puts them back.
"""

from collections.abc import Callable, Sequence
from copy import copy
from dataclasses import Field, fields
from typing import Any

from kio.serial import entity_reader
from kio.static.protocol import Entity

from raylog.model.runtime.buffers import Buffer
from raylog.protocol.schema import FieldShape, fields_of_kind, shapes


def put_records(entity: Entity, records: Sequence[memoryview]) -> None:
    """Put record batches back into a decoded message. They are cut out of large messages before decoding, to avoid
    copying them.

    ``records`` has one entry for each non-null records field, in order. This modifies a frozen object, so use it only
    on a newly decoded message.
    """
    left = iter(records)
    for owner, name in fields_of_kind(entity, "records"):
        if getattr(owner, name) is not None:
            object.__setattr__(owner, name, next(left))


_READER_ATTRIBUTES = ("__dataclass_fields__", "__flexible__")
"""The version-specific class attributes that only kio's reader needs. They are removed once the reader is built."""


def reader_as(message: type[Entity], schema: type[Entity]) -> Callable[[Buffer, int], tuple[Any, int]]:
    """Return a function that decodes one API version of a Kafka message. ``schema`` describes that version's wire
    format. The results are instances of ``message``, the class that Raylog uses for all versions."""
    if schema is message:
        return entity_reader(schema)
    made: list[Any] = []
    read = entity_reader(_version_of(message, schema, made))
    for subclass in made:
        for name in _READER_ATTRIBUTES:
            delattr(subclass, name)
    return read


def _version_of(message: Any, schema: Any, made: list[Any]) -> Any:
    known = {shape.name: shape for shape in shapes(message)}
    sent = {
        field.name: _wire_field(field, shape, known.get(field.name), made)
        for field, shape in _fields_and_shapes(schema)
    }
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


def _fields_and_shapes(schema: Any) -> list[tuple[Field[Any], FieldShape]]:
    return list(zip(fields(schema), shapes(schema), strict=True))


def _wire_field(field: Field[Any], shape: FieldShape, newest: FieldShape | None, made: list[Any]) -> Field[Any]:
    """Adapt a field definition from one API version's schema, so that its nested structures decode into the classes
    that Raylog uses for all versions. A field without nested structures is returned unchanged."""
    if shape.entity is None or newest is None:
        return field
    kind: Any = _version_of(newest.entity, shape.entity, made)
    if shape.is_array:
        kind = tuple[kind, ...]
    own = copy(field)
    own.type = kind | None if shape.is_nullable else kind
    own.default = newest.default if shape.tag is not None else field.default
    return own
