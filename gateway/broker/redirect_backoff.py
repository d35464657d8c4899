"""Spaces the attempts to send a client elsewhere, because a proxy or a stale gateway may always send it back."""

from typing import Final

_GAP_S_MIN: Final = 2.0
_GAP_S_MAX: Final = 300.0
"""Clients refresh their metadata this often by default."""


class RedirectBackoff:
    """Allows a first attempt at ``due_s``, and doubles the gap after each attempt."""

    __slots__ = ("_due_s", "_gap_s", "_gap_s_max")

    def __init__(self, due_s: float, gap_s_max: float = _GAP_S_MAX) -> None:
        self._due_s = due_s
        self._gap_s = _GAP_S_MIN
        self._gap_s_max = gap_s_max

    def take_turn(self, now_s: float) -> bool:
        if now_s < self._due_s:
            return False
        self._due_s = now_s + self._gap_s
        self._gap_s = min(2 * self._gap_s, self._gap_s_max)
        return True
