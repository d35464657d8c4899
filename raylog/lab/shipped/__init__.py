"""The built-in experiments (``raylog lab list``). Each is named after its YAML file in this folder."""

from pathlib import Path

from raylog.lab.experiment import Experiment
from raylog.lab.experiment_file import load
from raylog.model.errors import InvalidError

_FOLDER = Path(__file__).parent


def all_shipped() -> list[Experiment]:
    """Return all experiments, sorted by name."""
    return [load(path) for path in sorted(_FOLDER.glob("*.yaml"))]


def find(name_or_file: str) -> Experiment:
    """Load a built-in experiment by name, or an experiment file by path. Raises InvalidError if the experiment does not
    exist or is invalid."""
    return load(path_of(name_or_file))


def path_of(name_or_file: str) -> Path:
    if "/" not in name_or_file and not name_or_file.endswith((".yaml", ".yml")):
        shipped = _FOLDER / f"{name_or_file}.yaml"
        if not shipped.is_file():
            names = ", ".join(path.stem for path in sorted(_FOLDER.glob("*.yaml")))
            raise InvalidError(
                f"There is no experiment '{name_or_file}': Raylog comes with {names}; for your own, give a .yaml file."
            )
        return shipped
    return Path(name_or_file)
