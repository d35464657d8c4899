"""Compiles user-supplied regular expressions with RE2, whose linear matching time prevents a pattern from stalling a
process."""

from typing import Any, Final

from raylog.model.errors import InvalidError

_CLIENT_CHARACTERS_MAX: Final = 32_767
_INSTRUCTIONS_MAX: Final = 5_000
_INSTRUCTIONS_PER_CHARACTER: Final = 4
"""A client's pattern may compile to ``_INSTRUCTIONS_MAX``, plus this many for each of its characters. That allows long
lists of names, but not the huge programs that counted repetitions make of a few characters."""


def client_pattern(pattern: str) -> Any:
    """Compile a pattern from a client's request. Raises InvalidError if it is invalid or too large, because the time to
    match a name grows with the compiled size."""
    if len(pattern) > _CLIENT_CHARACTERS_MAX:
        raise InvalidError(f"The pattern has {len(pattern)} characters; at most {_CLIENT_CHARACTERS_MAX} are allowed.")
    found = compiled(pattern)
    if found.programsize > _INSTRUCTIONS_MAX + _INSTRUCTIONS_PER_CHARACTER * len(pattern):
        raise InvalidError("The pattern is too complex: replace its counted repetitions, such as {1,999}, with + or *.")
    return found


def compiled(pattern: str) -> Any:
    """Compile a pattern. Raises InvalidError with RE2's error message."""
    import re2  # deferred until a pattern is used

    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        reason = error.args[0] if error.args else ""
        reason = reason.decode() if isinstance(reason, bytes) else reason
        raise InvalidError(f"The pattern '{pattern}' cannot be used: {reason}.") from None
