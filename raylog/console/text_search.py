"""Finds a search's text in bytes, whether it is written literally or with JSON's escapes."""

import json
import re
from functools import lru_cache
from typing import Final

_ESCAPES: Final = re.compile(rb'(?:\\(?:u[0-9a-fA-F]{4}|["\\/bfnrt]))+')


def contains(data: bytes, text: str) -> bool:
    """Return whether a key, value or header contains the text. The case of ASCII letters is ignored."""
    return _has_literal(data, text) or (
        _escapes_of(text).search(data) is not None and _has_literal(_ESCAPES.sub(_unescaped, data), text)
    )


def may_contain(batch: bytes, text: str) -> bool:
    """Return whether a record in a batch's uncompressed bytes may contain the text.

    The batch cannot be unescaped as a whole, because the byte before a value may happen to be a backslash.
    """
    return _has_literal(batch, text) or _escapes_of(text).search(batch) is not None


def _has_literal(data: bytes, text: str) -> bool:
    return text.encode() in data or text.lower().encode() in data.lower()


@lru_cache(16)
def _escapes_of(text: str) -> re.Pattern[bytes]:
    """Return a pattern for the JSON escapes of any of the text's characters."""
    escapes: set[str] = set()
    for character in {*text, *text.lower(), *text.upper()}:
        escapes.add(f"u{character.encode('utf-16-be')[:2].hex()}")
        if (short := json.dumps(character).replace("/", r"\/")).startswith('"\\'):
            escapes.add(short[2:-1])
    return re.compile(rf"\\(?i:{'|'.join(map(re.escape, sorted(escapes)))})".encode())


def _unescaped(escapes: re.Match[bytes]) -> bytes:
    return str(json.loads(b'"%b"' % escapes[0])).encode(errors="surrogatepass")
