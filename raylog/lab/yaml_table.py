"""Reads validated values from YAML, including durations, sizes and rates with units."""

import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any, Final

from raylog.client.times import parse_absolute_time_ms, unix_ms
from raylog.model.errors import InvalidError
from raylog.model.text.paths import expand_home
from raylog.model.text.quantities import (
    NO_UNIT,
    has_unit,
    parse_duration_s,
    parse_rate_bytes_s,
    parse_size_bytes,
    plain_setting,
)

_PERCENTAGE: Final = re.compile(r"\s*(\d{1,15}(?:\.\d+)?)\s*%\s*")
_NUMBER_MAX: Final = 2**63
_OPTION_VALUES_MAX: Final = 20_000
_SHOWN_MAX: Final = 80
_TIMES_MS: Final = range(*(unix_ms(datetime(year, 1, 1, tzinfo=UTC), default_zone=UTC) for year in (1971, 2200)))


def seconds_in(text: str) -> float | None:
    """Convert a duration with a unit, such as ``1h30min``. Return None for any other text."""
    return parse_duration_s(text, refusing=NO_UNIT)


class Table:
    """A YAML mapping with validating accessors. Call ``finish`` after reading all keys to reject unknown ones."""

    def __init__(self, value: object, file: str, place: str = "", *, is_simulated: bool = False) -> None:
        self.file = file
        self.is_simulated = is_simulated
        self._place = place
        if not isinstance(value, Mapping):
            what = f"'{place}'" if place else "The experiment"
            raise InvalidError(f"{file}: {what} must be a table of keys and values, not {_shown(value)}.")
        self._values = value
        self._asked: dict[str, None] = {}

    def __iter__(self) -> Iterator[str]:
        return map(str, self._values)

    def has(self, key: str) -> bool:
        """Return whether an optional key has a value."""
        self._asked[key] = None
        return self._values.get(key) is not None

    def holds(self, key: str, kind: type) -> bool:
        return isinstance(self._values.get(key), kind)

    def model_limit(self, most: int) -> float:
        """Return an upper bound that applies only if the file is read for a simulation."""
        return most if self.is_simulated else sys.float_info.max

    def text(self, key: str, default: str | None = None) -> str:
        value = self._get(key, default)
        if not isinstance(value, str) or (not value and default is None):
            raise self.wrong(key, "a string")
        return value.strip()

    def flag(self, key: str) -> bool:
        value = self._get(key, False)
        if not isinstance(value, bool):
            raise self.wrong(key, "true or false")
        return value

    def choice(self, key: str, choices: Iterable[str], default: str | None = None) -> str:
        value = self._get(key, default)
        if value not in choices:
            raise self.wrong(key, f"one of {', '.join(choices)}")
        return str(value)

    def number(self, key: str, default: float | None = None, *, least: float = 0.0, above: bool = False) -> float:
        value = self._get(key, default)
        if isinstance(value, bool) or not isinstance(value, int | float) or not least <= value < float("inf"):
            raise self.wrong(key, f"a number, {least:g} or more")
        if value > (most := self.model_limit(_NUMBER_MAX)):
            raise self.wrong(key, f"at most {most:.0e}")
        if above and value <= least:
            raise self.wrong(key, f"a number above {least:g}")
        return float(value)

    def whole(self, key: str, default: int | None = None, *, least: int = 0, most: float = float("inf")) -> int:
        value = self._get(key, default)
        if isinstance(value, bool) or not isinstance(value, int) or value < least:
            raise self.wrong(key, f"a whole number, {least} or more")
        if value > (most := min(most, self.model_limit(_NUMBER_MAX))):
            raise self.wrong(key, f"at most {most:,}")
        return value

    def path(self, key: str) -> Path:
        """Return a path, which the file gives relative to its own folder."""
        return Path(self.file).parent / expand_home(self.text(key))

    def duration_s(self, key: str, default: float | None = None, *, above: bool = False) -> float:
        """Return a number of seconds, or a duration such as ``1h30min``."""
        if not isinstance(value := self._get(key, default), str):
            return self.number(key, default, above=above)
        if (seconds := parse_duration_s(value)) is None:
            raise self.wrong(key, "a number of seconds, or a duration such as 90s, 15min, 1h30min or 2d")
        if above and not seconds:
            raise self.wrong(key, "a duration above 0")
        return seconds

    def size_bytes(self, key: str, default: int | None = None) -> int:
        if not isinstance(value := self._get(key, default), str):
            return self.whole(key, default, least=1)
        if not (size := parse_size_bytes(value)):
            raise self.wrong(key, "a number of bytes, or a size above 0 such as 64KiB or 1MB")
        return size

    def records_hz(self, key: str, record_bytes: int) -> float:
        """Return a number of records per second, which the file may give as a throughput."""
        if not isinstance(value := self._get(key, None), str):
            return self.number(key, above=True)
        if not has_unit(value) or not (bytes_s := parse_rate_bytes_s(value)):
            raise self.wrong(key, "a number of records per second, or a throughput above 0 such as 300MiB/s or 1.5GB/s")
        return bytes_s / record_bytes

    def fraction(self, key: str, default: float | None = None) -> float:
        value = self._get(key, default)
        if isinstance(value, str) and (percentage := _PERCENTAGE.fullmatch(value)):
            value = float(percentage[1]) / 100
        if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value <= 1:
            raise self.wrong(key, "a fraction from 0 to 1, or a percentage such as 20%")
        return float(value)

    def unix_ms(self, key: str) -> int:
        """Return a date or time, which is in UTC unless it has an offset."""
        if isinstance(value := self._get(key, None), str | date | int):
            ms = parse_absolute_time_ms(str(value), default_zone=UTC)
            if ms is not None and ms in _TIMES_MS:
                return ms
        raise self.wrong(key, "a date and time such as 2026-03-02T06:00+01:00")

    def time_text(self, key: str) -> str:
        """Return a time or an offset as text, which YAML may have read as a date or a number."""
        if isinstance(value := self._get(key, None), bool) or not isinstance(value, str | int | float | date):
            raise self.wrong(key, "a time such as 2026-03-02 18:00, or an offset such as 3d")
        return str(value).strip()

    def texts(self, key: str) -> tuple[str, ...]:
        value = self._get(key, ())
        if isinstance(value, str) or not isinstance(value, Sequence) or not all(isinstance(one, str) for one in value):
            raise self.wrong(key, "a list of strings")
        return tuple(value)

    def settings(self, key: str) -> dict[str, str]:
        """Return Kafka settings by name, as Kafka's API takes them: as strings, and without units."""
        value = self._get(key, {})
        if not isinstance(value, Mapping) or not all(isinstance(one, str | int | float) for one in value.values()):
            raise self.wrong(key, "a table of setting names and values")
        texts = {str(name): str(one).lower() if isinstance(one, bool) else str(one) for name, one in value.items()}
        with self.checking(key):
            return {name: plain_setting(name, text) for name, text in texts.items()}

    def options(self, key: str) -> dict[str, object]:
        """Return a table of arbitrary values. Its size is checked, because YAML's aliases can multiply it."""
        options = {str(name): value for name, value in self.table(key)._values.items() if value is not None}
        pending = list(options.values())
        for value in pending:
            if isinstance(value, list | tuple | dict):
                pending.extend(value.values() if isinstance(value, dict) else value)
            if len(pending) > _OPTION_VALUES_MAX:
                raise InvalidError(f"{self.file}: '{self._at(key)}' must have at most {_OPTION_VALUES_MAX:,} values.")
        return options

    def table(self, key: str) -> Table:
        """Return the table under the key. Empty if the key is missing."""
        return Table(self._get(key, {}), self.file, self._at(key), is_simulated=self.is_simulated)

    def tables(self, key: str, *, least: int) -> list[Table]:
        value = self._get(key, [] if least == 0 else None)
        if isinstance(value, str) or not isinstance(value, Sequence) or len(value) < least:
            raise self.wrong(key, f"a list of {f'at least {least}' if least else 'any number of'} tables")
        return [
            Table(one, self.file, f"{self._at(key)}[{number}]", is_simulated=self.is_simulated)
            for number, one in enumerate(value)
        ]

    def finish(self) -> None:
        """Raise InvalidError if the mapping has a key that was never read."""
        for key in self._values:
            if key not in self._asked:
                valid = ", ".join(sorted(self._asked))
                where = f" in '{self._place}'" if self._place else ""
                raise InvalidError(f"{self.file}: unknown key '{key}'{where}; valid keys are {valid}.")

    def wrong(self, key: str, wanted: str) -> InvalidError:
        """Return the error for a missing or invalid value."""
        if key not in self._values:
            return InvalidError(f"{self.file}: '{self._at(key)}' is missing: it must be {wanted}.")
        return InvalidError(f"{self.file}: '{self._at(key)}' must be {wanted}, not {_shown(self._values[key])}.")

    @contextmanager
    def checking(self, key: str) -> Iterator[None]:
        """Add the file and the key to an InvalidError from other code."""
        try:
            yield
        except InvalidError as error:
            raise InvalidError(f"{self.file}: '{self._at(key)}' is invalid. {error}") from error

    def _get(self, key: str, default: Any) -> Any:
        self._asked[key] = None
        value = self._values.get(key)
        if value is not None:
            return value
        if default is None:
            raise self.wrong(key, "given")
        return default

    def _at(self, key: str) -> str:
        return f"{self._place}.{key}" if self._place else key


def _shown(value: object) -> str:
    if value is None:
        return "nothing"
    if isinstance(value, Mapping):
        return "a table"
    if not isinstance(value, str | int | float | date):
        return "a list"
    text = repr(value) if isinstance(value, str) else str(value)
    return text if len(text) <= _SHOWN_MAX else f"{text[:_SHOWN_MAX]}…"
