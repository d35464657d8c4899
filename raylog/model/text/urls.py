"""Keeps the credentials in URLs out of error messages, log lines and reports."""

import re
from typing import Final
from urllib.parse import SplitResult, urlsplit

_HIDDEN: Final = "***"
_USER_INFORMATION: Final = re.compile(
    r"""
    [^/\s:?\[]* : (?!\d+\b|\s) [^@\n]* @ (?:\S*@)?  # no port follows the colon, so a password does, even with spaces
    | [^/\s:?\[]* : \S* @                           # the password begins with digits, and may contain a slash
    | [^/\s]* @                                     # there is only a user name, which may be a token
    """,
    re.VERBOSE,
)
_UP_TO_HOST: Final = re.compile(r"\A(\s*[\w+.-]+://)?.*@", re.DOTALL)
_SECRET_PARAMETER: Final = re.compile(
    r"""
    ([?&] (?=[\w.-]*? (?:auth|code|credential|jwt|key|pass|pwd|secret|sig=|signature|token)) [\w.-]+ =)
    [^&\s]* [^&\s.,:;)'"]  # the value, without the punctuation of the surrounding sentence
    """,
    re.VERBOSE | re.IGNORECASE,
)


def redact(text: str, *, is_url: bool = False) -> str:
    """Replace the user information and the secret query parameters of every URL in ``text`` with ``***``.

    The URLs need not be valid, because a password with an unescaped ``/`` or ``#`` is a common reason for an error.
    Set ``is_url`` if the whole text was given as a URL or an address: its user information is then found even without
    a scheme. In other text, that form cannot be told from a principal such as ``User:alice@example.com``.
    """
    if is_url:
        text = _UP_TO_HOST.sub(rf"\1{_HIDDEN}@", text)
    elif "@" in text:
        before, *urls = text.split("://")
        text = "://".join([before, *map(_without_user, urls)])
    return _SECRET_PARAMETER.sub(rf"\1{_HIDDEN}", text)


def _without_user(after_scheme: str) -> str:
    found = _USER_INFORMATION.match(after_scheme)
    return f"{_HIDDEN}@{after_scheme[found.end() :]}" if found else after_scheme


def split_url(url: str) -> SplitResult | None:
    """Split a URL into its parts, or return None if it is malformed.

    This also checks the port. HTTP libraries take the start of a password with an unescaped ``/`` for the port, and
    quote it in their errors, where ``redact`` cannot recognise it.
    """
    try:
        parts = urlsplit(url)
        _ = parts.port
    except ValueError:
        return None
    return parts
