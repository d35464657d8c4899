"""Resolves a Protobuf writer schema against a topic's latest schema.

Protobuf encodes field numbers and no names, so the latest version of a message decodes all earlier ones.
"""

from collections.abc import Iterator, Sequence
from typing import Any

from google.protobuf.descriptor_pool import DescriptorPool

from raylog.registry.parser import SHARED_PARSER
from raylog.registry.schema import Resolved

Indexes = tuple[int, ...]
"""A message's position in its file, and in each enclosing message."""


class Messages:
    """The messages that a Protobuf schema declares."""

    def __init__(self, schema: Resolved) -> None:
        self._pool = DescriptorPool()
        files = [self._pool.AddSerializedFile(file) for file in SHARED_PARSER.call("descriptors", schema)]
        self.by_indexes = dict(_declared(list(files[-1].message_types_by_name.values()), ()))
        self.indexes = {message.full_name: indexes for indexes, message in self.by_indexes.items()}

    def successor(self, name: str, writer: "Messages") -> Indexes | None:
        """Find the writer's message ``name`` in this schema. It counts as renamed if a new message is in its place."""
        if name in self.indexes:
            return self.indexes[name]
        # A change of the package renames all messages, and they may have been reordered too.
        before = writer.by_indexes[writer.indexes[name]]
        new = {at: one for at, one in self.by_indexes.items() if one.full_name not in writer.indexes}
        namesakes = (at for at, one in new.items() if _local_name(one) == _local_name(before))
        return next(namesakes, writer.indexes[name] if writer.indexes[name] in new else None)


def _local_name(message: Any) -> str:
    return str(message.full_name.removeprefix(f"{message.file.package}."))


def _declared(messages: Sequence[Any], outer: Indexes) -> Iterator[tuple[Indexes, Any]]:
    for at, message in enumerate(messages):
        if not message.GetOptions().map_entry:
            yield (*outer, at), message
            yield from _declared(message.nested_types, (*outer, at))
