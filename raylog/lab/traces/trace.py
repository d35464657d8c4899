"""A traffic trace, the options for reading one, and the limits on its size."""

from dataclasses import dataclass
from datetime import UTC, tzinfo
from typing import TYPE_CHECKING, Final, NamedTuple

from raylog.model.errors import InvalidError

if TYPE_CHECKING:
    import numpy as np
    from numpy.typing import NDArray

BYTES_MAX: Final = 512 << 20
"""The size of a file, and of a Parquet file's uncompressed pages."""
VALUES_MAX: Final = 10_000_000
"""The rows of a file, its rates, and the product of its series and time steps."""
SERIES_MAX: Final = 100_000
COLUMNS_MAX: Final = 10_000
TIMES_MAX: Final = 1_000_000
DAYS_MAX: Final = 31

_CHOICES: Final = {
    "dates": ("day-first", "month-first"),
    "decimal": ("point", "comma"),
    "values": ("rates", "counters"),
    "gaps": ("interpolate", "zero"),
    "duplicates": ("sum", "mean"),
    "totals": ("ignore", "keep"),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class TraceOptions:
    """Settles what a file leaves open. The fields are the keys of an experiment's ``trace`` section, and None means
    that the file decides. Raises InvalidError for an unknown choice."""

    unit: str | None = None
    """The unit of values that have none, such as ``MB/s``, ``Mbit/s`` or ``records/s``."""
    record_bytes: int | None = None
    """The mean size of a record, for rates in records."""
    time_zone: str | None = None
    """The zone of times that have none, such as ``Europe/Berlin`` or ``UTC+02:00``."""
    dates: str | None = None
    decimal: str | None = None
    column: str | None = None
    """The only column of rates to read."""
    values: str | None = None
    gaps: str | None = None
    duplicates: str | None = None
    totals: str | None = None
    from_: str | None = None
    """The key ``from``. Like ``to``, a time as in the file, or an offset from its first row such as ``3d``."""
    to: str | None = None

    def __post_init__(self) -> None:
        for name, choices in _CHOICES.items():
            if (value := getattr(self, name)) not in (None, *choices):
                raise InvalidError(f"trace.{name} cannot be '{value}': set it to {' or '.join(choices)}.")
        if self.record_bytes is not None and self.record_bytes < 1:
            raise InvalidError(f"trace.record_bytes cannot be {self.record_bytes}: set it to 1 or more.")


class Series(NamedTuple):
    topic: str
    """A valid topic name."""
    partition: int | None
    """None for a whole topic, which then has no other series."""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class Trace:
    """Produced bytes per second, at regular times and without gaps."""

    start_ms: int
    """The Unix time of the first step."""
    step_s: float
    series: tuple[Series, ...]
    """Sorted by topic and partition."""
    rates: NDArray[np.float64]
    """By step and series. A rate holds for its whole step."""
    record_bytes: float | None = None
    """The mean size of a record, if it is known."""
    notes: tuple[str, ...] = ()
    """Sentences on what the reader has assumed or repaired."""
    warnings: tuple[str, ...] = ()
    """Those of the notes that report a guess on which the total depends."""
    zone: tzinfo = UTC
    """The zone in which the file gives its times."""

    @property
    def seconds(self) -> float:
        return len(self.rates) * self.step_s

    def at(self, at_s: float) -> NDArray[np.float64]:
        """Return each series' rate ``at_s`` after the start. The last rates hold beyond the end."""
        return self.rates[min(max(int(at_s / self.step_s), 0), len(self.rates) - 1)]


class TraceError(InvalidError):
    """The trace cannot be read. ``read_trace`` puts the file's name and the row's position before the message."""

    def __init__(self, message: str, row: int | None = None) -> None:
        super().__init__(message)
        self.row = row
        """The index among the rows below the header."""


def check_size(count: int, limit: int, what: str) -> None:
    if count > limit:
        raise TraceError(
            f"it has at least {count:,} {what}, and the limit is {limit:,}: use a shorter period, a longer interval, "
            "or topics instead of partitions."
        )


def quoted(*texts: str) -> str:
    """Quote the beginnings of the first few texts, for a message."""
    shown = ", ".join(repr(text if len(text) <= 60 else f"{text[:60]}…") for text in texts[:4])
    return shown if len(texts) <= 4 else f"{shown} and {len(texts) - 4:,} more"
