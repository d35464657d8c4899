"""The limit of the rounds in which busy processes work."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class RoundLimits:
    """The limit of the rounds in which a gateway or leader process works while it is short of CPU time."""

    length_ms_max: float = 10.0
    """Maximum length of a round, for which new records wait before a busy process passes them on to consumers. Rounds
    of writes are half as long. Longer rounds save CPU time and add latency. 0 turns rounds off."""
