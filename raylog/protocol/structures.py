"""Encodes and decodes a nested structure outside its message, so that it can be stored and put into another message."""

from typing import Any

from kio.serial import entity_reader
from kio.static.protocol import Entity

from raylog.protocol.gather import GatherBuffer
from raylog.protocol.guard import entity_guard
from raylog.protocol.writer import entity_writer


def encode_structure(structure: Any) -> bytes:
    gathered = GatherBuffer()
    entity_writer(structure.__class__)(gathered, structure)
    return bytes(gathered.small)


def decode_structure[E: Entity](schema: type[E], data: bytes) -> E:
    """Decode a nested Kafka structure of type ``schema`` that was stored on its own, outside a message. Raises
    InvalidError if the bytes are truncated."""
    readable, _ = entity_guard(schema)(data, 0)
    return entity_reader(schema)(readable, 0)[0]
