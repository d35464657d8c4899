"""Removes comments from the text of an Avro schema. Apache's Java library accepts them, but JSON parsers do not."""

import re
from typing import Final

# An unterminated string or comment matches to the end of the text, so that the search takes linear time.
_STRING_OR_COMMENT: Final = re.compile(
    r'"(?:[^"\\]++|\\.)*+"?|(?P<comment>//[^\r\n]*|/\*.*?\*/)|/\*.*', flags=re.DOTALL
)


def without_comments(text: str) -> str:
    """Replace ``//`` and ``/* */`` comments with spaces, so that positions in error messages stay correct."""
    if "//" not in text and "/*" not in text:
        return text
    return _STRING_OR_COMMENT.sub(lambda found: re.sub(".", " ", found[0]) if found["comment"] else found[0], text)
