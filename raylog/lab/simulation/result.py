"""The result of a simulated run, as text, JSON, an Arrow table or a file."""

import json
from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

from raylog.lab.outcome import Outcome
from raylog.lab.report import html
from raylog.lab.report.answers import as_text
from raylog.lab.report.chart import Event
from raylog.lab.report.simulated import report
from raylog.lab.simulation.figures import POLICY_SERIES, SERIES, SIMULATED, Figures, Summary
from raylog.lab.simulation.savable import Savable
from raylog.model.errors import InvalidError

if TYPE_CHECKING:
    import pyarrow as pa

__all__ = ["SIMULATED", "Result", "Summary", "read_run"]

FORMAT: Final = "simulated-1"
"""Differs from the format of a real run, so that no reader takes these figures for measured ones."""
_HEADER: Final = {"format": FORMAT, "simulated": True, "notice": SIMULATED}


class Result(Figures, Savable):
    """What a simulation found. ``summary`` has the totals, and ``to_arrow`` the values over time."""

    def __str__(self) -> str:
        return as_text(self)

    def to_html(self) -> str:
        return report(self, self.to_json())

    def to_json(self) -> dict[str, Any]:
        """Return all data. The same experiment and seed give the same data."""
        series = {name: list(values) for name, values in self.series.items()}
        return _HEADER | asdict(replace(self, series={})) | {"series": series}

    def to_arrow(self) -> pa.Table:
        """Return one row per window, which starts at ``time``, or ``at_s`` seconds into the run.

        Each series has a description in its metadata. The table's metadata has all other data as JSON, in ``raylog``.
        """
        import pyarrow as pa

        starts = [row * self.window_s for row in range(len(self.series["nodes"]))]
        times = [round(1000 * (self.start_s + at_s)) for at_s in starts]
        fields = [pa.field("time", pa.timestamp("ms", "UTC")), pa.field("at_s", pa.float64())]
        for name in self.series:
            about = (SERIES | POLICY_SERIES).get(name, "a zone's serving nodes")
            fields.append(pa.field(name, pa.float64(), metadata={"description": about}))
        others = {key: value for key, value in self.to_json().items() if key != "series"}
        schema = pa.schema(fields, metadata={"simulated": SIMULATED, "raylog": json.dumps(others)})
        return pa.table({"time": times, "at_s": starts, **self.series}, schema=schema)

    @classmethod
    def load(cls, path: str | Path) -> Self:
        """Read a simulated run's HTML report or JSON file. Raises InvalidError for any other file."""
        return html.read_report(Path(path), cls.from_json)

    @classmethod
    def from_json(cls, values: Mapping[str, Any]) -> Self:
        if values.get("format") != FORMAT:
            raise InvalidError(f"It has format {values.get('format')}, but a single simulated run has {FORMAT}.")
        own = {key: value for key, value in values.items() if key not in _HEADER}
        own |= {key: Summary(**own[key]) for key in ("summary", "peak_sized", "ideal")}
        own["events"] = [Event(**event) for event in own["events"]]
        if not all(own["series"].get(name) for name in SERIES):
            raise InvalidError("Some of its series are missing: run the simulation again.")
        return cls(**own)


def read_run(path: Path) -> Outcome | Result:
    """Read the report of a real or a simulated run."""

    def parse(values: Mapping[str, Any]) -> Outcome | Result:
        return Result.from_json(values) if values.get("simulated") else Outcome.from_json(values)

    return html.read_report(path, parse)
