"""What a check finds, the register of checks, and how names, numbers and commands get into findings. Names are users' text:
they must neither act in a shell nor on a terminal.
"""

import shlex
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import pairwise
from typing import Any, Final, TypeVar

_NAMED_MAX: Final = 3
_UNITS: Final = ("bytes", "KiB", "MiB", "GiB", "TiB")
_AGE_UNITS: Final = (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1))
FactsT = TypeVar("FactsT")


def quoted(name: str) -> str:
    """A name within a sentence."""
    return f"'{name if name.isprintable() else _escaped(name)}'"


def some(names: Sequence[str]) -> str:
    """The first few names, and how many more there are."""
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
    """An age as people say it: ``2 h 5 min``."""
    for (name, unit_s), (smaller, smaller_s) in pairwise(_AGE_UNITS):
        whole, left = divmod(int(seconds), unit_s)
        if whole:
            return f"{whole} {name} {left // smaller_s} {smaller}"
    return f"{int(seconds)} s"


def percent(share: float) -> str:
    return f"{share:.0%}".replace("%", " %")


def command(words: str, *names: str) -> str:
    """A command line. ``words`` are ours; ``names`` are made safe for a shell, and one that begins with '-' is no option."""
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
    """Clients or records suffer now, or will soon."""
    WARNING = "warning"
    """All is served, but it costs more than it need, or somebody will be surprised."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    severity: Severity = Severity.FAULT
    what: str
    """One sentence."""
    evidence: str
    """What was seen, with its numbers."""
    command: str = ""
    """The command that mends it, as a shell takes it, or that says more. Empty: there is none."""
    advice: str = ""
    """What to do, in a sentence that may end with the command."""
    about: tuple[str, str] | None = None
    """The kind and the name of what it is about, such as ``("groups", "billing")``."""
    check: str = ""
    """Which check has found it. ``examine`` fills it in."""


_checks: Final[defaultdict[type, dict[str, Callable[[Any], Iterable[Finding]]]]] = defaultdict(dict)


def checks(facts: type[FactsT]) -> Callable[[Callable[[FactsT], Iterable[Finding]]], Any]:
    """Register a function as a check of such facts, by its name."""

    def register(check: Callable[[FactsT], Iterable[Finding]]) -> Callable[[FactsT], Iterable[Finding]]:
        _checks[facts][check.__name__.replace("_", "-")] = check
        return check

    return register


def registered(facts: type) -> Mapping[str, Callable[[Any], Iterable[Finding]]]:
    return _checks[facts]
