"""Experiments with scaling, failures and migrations, on real or simulated nodes: see docs/guides/lab.md."""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from raylog.lab.simulation.api import simulate

__all__ = ["simulate"]


def __getattr__(name: str) -> Any:
    """Import the simulation on first use, because the lab's other modules need neither NumPy nor the controller."""
    if name != "simulate":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from raylog.lab.simulation.api import simulate

    return simulate
