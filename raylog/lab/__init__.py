"""Experiments with scaling, failures and migrations, on real or simulated nodes: see docs/guides/lab.md."""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from raylog.lab.simulation.api import simulate
    from raylog.lab.sweeps.api import sweep

__all__ = ["simulate", "sweep"]
_MODULES = {"simulate": "raylog.lab.simulation.api", "sweep": "raylog.lab.sweeps.api"}


def __getattr__(name: str) -> Any:
    """Import the simulation on first use, because the lab's other modules need neither NumPy nor the controller."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_MODULES[name]), name)
