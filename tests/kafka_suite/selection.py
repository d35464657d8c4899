"""Chooses the tests of a run."""

from collections.abc import Iterable, Sequence

from tests.kafka_suite.lists import SuiteClass, class_of


def share_of(classes: Sequence[SuiteClass], number: int, shares: int) -> list[SuiteClass]:
    """Divide the classes into shares of similar duration, and return one. The first has the number 1."""
    parts: list[list[SuiteClass]] = [[] for _ in range(shares)]
    for each in sorted(classes, key=lambda each: -each.expected_s):
        min(parts, key=lambda part: sum(member.expected_s for member in part)).append(each)
    return parts[number - 1]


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
