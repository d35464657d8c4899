"""The result of a sweep, as text, JSON, an Arrow table or a file."""

from dataclasses import asdict, fields
from typing import TYPE_CHECKING, Any, Final

from raylog.lab.report import sweep as report
from raylog.lab.simulation.figures import SIMULATED, Summary
from raylog.lab.simulation.savable import Savable
from raylog.lab.sweeps.figures import SweepFigures, value_text

if TYPE_CHECKING:
    import pyarrow as pa

FORMAT: Final = "sweep-1"


class Sweep(SweepFigures, Savable):
    """What a sweep found. ``variants`` has the runs of each combination, and ``front`` the best combinations."""

    def __str__(self) -> str:
        return report.as_text(self)

    def to_html(self) -> str:
        return report.page(self, self.to_json())

    def to_json(self) -> dict[str, Any]:
        header = {"format": FORMAT, "simulated": True, "notice": SIMULATED, "is_complete": self.is_complete}
        variants = [
            {"label": variant.label, "is_on_front": variant.number in self.front} | asdict(variant)
            for variant in self.variants
        ]
        return header | asdict(self) | {"variants": variants}

    def to_arrow(self) -> pa.Table:
        """Return one row per run. Each varied setting has a column, which is null for the experiment's own value."""
        import pyarrow as pa

        variants = [variant for variant in self.variants for _ in variant.runs]
        runs = [run for variant in self.variants for run in variant.runs]
        keys = dict.fromkeys(key for variant in self.variants for key in variant.settings)
        columns = {
            "variant": [variant.number for variant in variants],
            "label": [variant.label for variant in variants],
            "policy": [variant.policy for variant in variants],
            **{key: _of_one_type([variant.settings.get(key) for variant in variants]) for key in keys},
            "seed": [run.seed for run in runs],
            **{
                figure.name: pa.array([run.summary and getattr(run.summary, figure.name) for run in runs], pa.float64())
                for figure in fields(Summary)
            },
            "is_default": [variant.is_default for variant in variants],
            "is_on_front": [variant.number in self.front for variant in variants],
            "policy_fault": pa.array([run.policy_fault or None for run in runs], pa.string()),
            "error": pa.array([run.error or None for run in runs], pa.string()),
        }
        return pa.table(columns, metadata={"simulated": SIMULATED})


def _of_one_type(values: list[object]) -> list[object]:
    """Keep numbers or booleans, and turn a mixture such as 90 and "5min" into text."""
    types = {type(value) for value in values if value is not None}
    if types <= {int, float} or types == {bool}:
        return values
    return [None if value is None else value_text(value) for value in values]
