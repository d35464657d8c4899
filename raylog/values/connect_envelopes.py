"""Finds the values that Kafka Connect's JSON converter wrote as ``{"schema": ..., "payload": ...}``.

The schema is most of each value and rarely changes. So the text around the payload is parsed once, and then only
compared. A value with any further field is not an envelope, as in Connect.
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache
from itertools import islice
from typing import Any, Final, NamedTuple

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from raylog.values.connect_types import of_json_schema
from raylog.values.native.arrays import bytes_of
from raylog.values.shapes import Shape
from raylog.values.variants import as_numpy

_CANDIDATE: Final = r'^\s*\{\s*("schema"\s*:\s*\{|"payload"\s*:)'
_PAYLOAD_FIRST: Final = re.compile(rb'\s*\{\s*"payload"\s*:')
_PAYLOAD: Final = re.compile(rb'"payload"\s*:')
_SCHEMA: Final = re.compile(rb'"schema"\s*:\s*\{')
_ATTEMPTS_MAX: Final = 8
"""The most occurrences of an envelope's key to try, as nested objects may have the same key."""
_RECENT_MAX: Final = 16
_PLACEHOLDER: Final = "raylog.payload"


@dataclass(frozen=True, slots=True, eq=False)
class Envelope:
    head: bytes
    tail: bytes
    """The text before and after the payload."""
    shape: Shape


class Payloads(NamedTuple):
    envelope: Envelope
    positions: Any
    texts: pa.Array
    """The text between head and tail. If that is not JSON, the value was no envelope after all."""


def payloads_of(values: pa.Array) -> list[Payloads]:
    """Group the binary values that are envelopes by their schema, in the order of each schema's first value."""
    is_candidate = as_numpy(pc.match_substring_regex(values, _CANDIDATE))
    found: defaultdict[Envelope, dict[int, bytes]] = defaultdict(dict)
    recent: list[Envelope] = []
    for position, value in _chosen(values, is_candidate):
        for envelope in recent:
            if value.startswith(envelope.head) and value.endswith(envelope.tail):
                break
        else:
            if (new := _envelope_of(value)) is None:
                continue
            envelope, recent = new, [new, *recent][:_RECENT_MAX]
        found[envelope][position] = value[len(envelope.head) : -len(envelope.tail)]
    return [
        Payloads(envelope, np.fromiter(texts, np.int64), pa.array(list(texts.values()), pa.binary()))
        for envelope, texts in found.items()
    ]


def _chosen(values: pa.Array, mask: Any) -> Iterator[tuple[int, bytes]]:
    """Yield (position, value) for the rows in ``mask``. Copying them one at a time keeps them in the CPU's cache."""
    if len(positions := np.flatnonzero(mask)):
        data, bounds = bytes_of(values)
        view = memoryview(data)
        for position, start, end in np.stack([positions, bounds[positions], bounds[positions + 1]], 1).tolist():
            yield position, view[start:end].tobytes()


def _envelope_of(value: bytes) -> Envelope | None:
    if first := _PAYLOAD_FIRST.match(value):
        keys = reversed(list(_SCHEMA.finditer(value)) if b'"schema"' in value else [])
        cuts = ((first.end(), value.rfind(b",", 0, key.start())) for key in keys)
    else:
        cuts = ((key.end(), value.rfind(b"}")) for key in _PAYLOAD.finditer(value))
    for start, end in islice(cuts, _ATTEMPTS_MAX):
        if start < end and (envelope := _envelope(value[:start], value[end:])):
            return envelope
    return None


@lru_cache(maxsize=256)
def _envelope(head: bytes, tail: bytes) -> Envelope | None:
    try:
        found = orjson.loads(head + orjson.dumps(_PLACEHOLDER) + tail)
        if found.keys() != {"schema", "payload"} or found["payload"] != _PLACEHOLDER:
            return None
        return Envelope(head, tail, of_json_schema(found["schema"]))
    except ValueError:
        return None
