"""Compiles user-supplied regular expressions with RE2, whose linear matching time prevents a pattern from stalling a
process."""

from typing import Any

from raylog.model.errors import InvalidError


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
