"""Ages as people say them."""

from itertools import pairwise
from typing import Final

_UNITS: Final = (("d", 86_400), ("h", 3_600), ("min", 60), ("s", 1))


def shown_age(seconds: float | None) -> str | None:
    """Return the age as people say it: ``2 h 5 min``."""
    if seconds is None:
        return None
    return age(seconds)


def age(seconds: float) -> str:
    for (name, size), (smaller, part) in pairwise(_UNITS):
        count, left = divmod(int(seconds), size)
        if count:
            return f"{count} {name} {left // part} {smaller}"
    return f"{int(seconds)} s"
