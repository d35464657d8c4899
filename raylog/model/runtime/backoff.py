"""Computes the delays of exponential backoff."""

from typing import Final

_DOUBLINGS_MAX: Final = 64
"""Enough to reach any limit. Without this bound, a float would overflow after 1,024 failures in a long outage."""


def doubled(delay: float, times: int, *, limit: float) -> float:
    """Return ``delay`` doubled the given number of times, but at most ``limit``."""
    return min(limit, delay * 2.0 ** min(times, _DOUBLINGS_MAX))
