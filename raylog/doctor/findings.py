"""Defines findings, the registry of checks, and helpers that format names, numbers and commands.

Names are untrusted input, so they are escaped for both shells and terminals.
"""

import shlex
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise
from typing import Any, Final

_NAMED_MAX: Final = 3
_UNITS: Final = ("bytes", "KiB", "MiB", "GiB", "TiB")
_AGE_UNITS: Final = (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1))


def quoted(name: str) -> str:
    """Quote a name for use in a message, escaping unprintable characters."""
    return f"'{name if name.isprintable() else _escaped(name)}'"


def some(names: Sequence[str]) -> str:
    """Format a non-empty list of names for a message, abbreviating a long one: ``'a', 'b', 'c' and 4 more``."""
    shown = [quoted(name) for name in names[:_NAMED_MAX]]
    if len(names) > _NAMED_MAX:
        return f"{', '.join(shown)} and {len(names) - _NAMED_MAX:,} more"
    return " and ".join(filter(None, (", ".join(shown[:-1]), shown[-1])))


def count(number: int, thing: str) -> str:
    return f"{number:,} {thing}{'' if number == 1 else 's'}"


def size(number: float) -> str:
    for unit in _UNITS[:-1]:
        if number < 1024:
            return f"{number:,.0f} {unit}" if unit == _UNITS[0] else f"{number:,.1f} {unit}"
        number /= 1024
    return f"{number:,.1f} {_UNITS[-1]}"


def age(seconds: float) -> str:
    """Format a duration in its two largest units, such as ``2 h 5 min``."""
    for (name, unit_s), (smaller, smaller_s) in pairwise(_AGE_UNITS):
        whole, left = divmod(int(seconds), unit_s)
        if whole:
            return f"{whole} {name} {left // smaller_s} {smaller}"
    return f"{int(seconds)} s"


def percent(share: float) -> str:
    return f"{share:.0%}".replace("%", " %")


def command(words: str, *names: str) -> str:
    """Build a command line from trusted ``words`` and untrusted ``names``. Names are shell-quoted, and never parsed as
    options."""
    dashes = ["--"] if any(name.startswith("-") for name in names) else []
    return " ".join([words, *dashes, *map(_in_shell, names)])


def _in_shell(name: str) -> str:
    if name.isprintable():
        return shlex.quote(name)
    return "$'" + _escaped(name).replace("'", "\\'") + "'"


def _escaped(name: str) -> str:
    return name.encode("unicode_escape").decode("ascii")


class Severity(StrEnum):
    FAULT = "fault"
    """Clients or data are affected now, or will be soon."""
    WARNING = "warning"
    """The cluster works, but costs more than necessary or may behave unexpectedly."""
    HINT = "hint"
    """A saving that has a price, such as latency, and so may be unwanted. It never affects the exit status."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    severity: Severity = Severity.FAULT
    what: str
    """A one-sentence summary of the problem."""
    evidence: str
    """The observations and measurements behind the finding."""
    command: str = ""
    """A shell command that fixes the problem or shows more detail, if there is one."""
    advice: str = ""
    """The recommended action, which may introduce ``command``."""
    about: tuple[str, str] | None = None
    """The kind and name of the affected resource, such as ``("groups", "billing")``."""
    check: str = ""
    """The id of the check that produced the finding. ``examine`` fills it in."""


_checks: Final[defaultdict[type, dict[str, Callable[[Any], Iterable[Finding]]]]] = defaultdict(dict)


def checks[FactsT](facts: type[FactsT]) -> Callable[[Callable[[FactsT], Iterable[Finding]]], Any]:
    """Return a decorator that registers a function as a ``raylog doctor`` check.

    ``facts`` is the type of the check's input: ``ClusterFacts`` or ``BucketFacts``. The function's name becomes the
    check's public id.
    """

    def register(check: Callable[[FactsT], Iterable[Finding]]) -> Callable[[FactsT], Iterable[Finding]]:
        _checks[facts][check.__name__.replace("_", "-")] = check
        return check

    return register


def registered(facts: type) -> Mapping[str, Callable[[Any], Iterable[Finding]]]:
    return _checks[facts]
