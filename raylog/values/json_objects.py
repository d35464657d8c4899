"""Parses JSON into Python objects and writes them back, without losing a digit or a character.

The standard library defines the results. orjson is faster, and handles the values on which both agree.
"""

import json
import re
from collections.abc import Iterator
from typing import Any, Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from raylog.values import native
from raylog.values.variants import as_numpy

_LONG_INTEGER: Final = r"(^|[\s:,\[])(-?\d{20}|-9\d{18})"
"""Matches every integer beyond 64 bits, which orjson would round."""
_INTEGER_LENGTH_MAX: Final = 100
_STRING_OR_BRACKET: Final = re.compile(r'"(?:[^"\\]|\\.)*+"?|[][{}]')
_LEVELS_PER_PART: Final = 100


class Verbatim:
    """JSON text that is kept as it was written."""

    __slots__ = ("text",)

    def __init__(self, text: str) -> None:
        self.text = text


class Fraction(Verbatim):
    """A number that is not an integer, or one of Python's ``NaN``, ``Infinity`` and ``-Infinity``."""

    __slots__ = ()


def _integer(text: str) -> int | Verbatim:
    return int(text) if len(text) <= _INTEGER_LENGTH_MAX else Verbatim(text)


_DECODER: Final = json.JSONDecoder(parse_int=_integer, parse_float=Fraction, parse_constant=Fraction)


def parsed(texts: pa.Array, *, is_exact: bool) -> tuple[list[Any], dict[int, str]]:
    """Parse binary values. Return the objects, with None for each failure, and the failure reasons by index.

    With ``is_exact``, no fraction is rounded to a float.
    """
    values = texts.to_pylist()
    if is_exact or not native.is_enabled():
        objects, left = [None] * len(values), list(range(len(values)))
    else:
        objects, left = [], np.flatnonzero(as_numpy(pc.match_substring_regex(texts, _LONG_INTEGER))).tolist()
        for value in values:
            try:
                objects.append(orjson.loads(value))
            except orjson.JSONDecodeError:
                left.append(len(objects))
                objects.append(None)
    misfits = {}
    for at in left:
        try:
            objects[at] = _parse(values[at])
        except ValueError as error:
            misfits[at] = f"The value is not JSON: {error}"
    return objects, misfits


def _parse(value: bytes) -> Any:
    try:
        return _DECODER.decode(value.decode(json.detect_encoding(value), "surrogatepass"))
    except RecursionError:
        try:
            _check_in_parts(text := value.decode())
        except ValueError:
            raise ValueError("it is deeply nested and malformed.") from None
        return Verbatim(text)


def _check_in_parts(text: str) -> None:
    """Raise ValueError unless ``text`` is one JSON value, however deeply nested. Parsers limit the depth, so each inner
    part is parsed alone, and then replaced by an empty array."""
    parts: list[list[str]] = [[]]
    depth = start = 0
    for token in _STRING_OR_BRACKET.finditer(text):
        if token[0] in ("[", "{"):
            depth += 1
            if depth % _LEVELS_PER_PART == 0:
                parts[-1].append(text[start : token.start()])
                parts.append([])
                start = token.start()
        elif token[0] in ("]", "}"):
            if depth == 0:
                raise ValueError("A bracket closes nothing.")
            if depth % _LEVELS_PER_PART == 0:
                _DECODER.decode("".join(parts.pop()) + text[start : token.end()])
                parts[-1].append("[]")
                start = token.end()
            depth -= 1
    if depth:
        raise ValueError("A bracket is not closed.")
    _DECODER.decode("".join(parts[0]) + text[start:])


def written(value: Any) -> bytes:
    """Return a parsed value as compact JSON."""
    try:
        return orjson.dumps(value, default=lambda one: orjson.Fragment(one.text))
    except orjson.JSONEncodeError:  # a long integer, a lone surrogate or deep nesting
        return "".join(_tokens(value)).encode(errors="backslashreplace")


def _tokens(value: Any) -> Iterator[str]:
    waiting = [value]
    while waiting:
        one = waiting.pop()
        if isinstance(one, dict):
            parts = [part for name, each in one.items() for part in (Verbatim(","), name, Verbatim(":"), each)]
            waiting += reversed([Verbatim("{"), *parts[1:], Verbatim("}")])
        elif isinstance(one, list):
            parts = [part for each in one for part in (Verbatim(","), each)]
            waiting += reversed([Verbatim("["), *parts[1:], Verbatim("]")])
        else:
            yield one.text if isinstance(one, Verbatim) else json.dumps(one, ensure_ascii=False)
