"""Chooses the tests of a run."""

import math
from collections.abc import Iterable, Sequence

from tests.kafka_suite.lists import SuiteClass, class_of

_PIECE_S_MAX = 150
"""A class that takes longer is divided between shares."""


def share_of(classes: Sequence[SuiteClass], methods: Sequence[str], number: int, shares: int) -> list[str]:
    """Divide the classes' methods into shares of similar duration, and return one. The first has the number 1."""
    pieces: list[tuple[float, list[str]]] = []
    for each in classes:
        own = [method for method in methods if class_of(method) == each.name]
        count = min(math.ceil(each.expected_s / _PIECE_S_MAX), len(own))
        pieces += [(each.expected_s / count, own[first::count]) for first in range(count)]
    totals_s, chosen = [0.0] * shares, []
    for seconds, piece in sorted(pieces, reverse=True):
        shortest = totals_s.index(min(totals_s))
        totals_s[shortest] += seconds
        if shortest == number - 1:
            chosen += piece
    return chosen


def select(names: Iterable[str], classes: Sequence[SuiteClass]) -> dict[str, list[str] | None]:
    """Group the names of tests and classes by class. Raises LookupError for a name outside these classes."""
    known, wanted = {each.name for each in classes}, set(names)
    selection: dict[str, list[str] | None] = dict.fromkeys(sorted(wanted & known))
    for test in sorted(wanted - known):
        if class_of(test) not in known:
            raise LookupError(f"{test} is not in a class of classes.txt.")
        if (tests := selection.setdefault(class_of(test), [])) is not None:
            tests.append(test)
    return selection


def matching(methods: Sequence[str], matches: Iterable[str]) -> list[str]:
    """Return names for all variants of the matches. A class whose methods all match is named as a whole."""
    chosen = set(matches)
    partial = {class_of(method) for method in methods if method not in chosen}
    return sorted({f"{method}#*" if class_of(method) in partial else class_of(method) for method in chosen})
