"""The entry point of workers that measure coverage. It must not import Raylog before the import hook is installed."""

from typing import TYPE_CHECKING

from tests.sim import error_branches

if TYPE_CHECKING:
    from tests.sim.pool import Outcome


def covered_outcome(seed: str) -> tuple[Outcome, frozenset[str]]:
    """Run a seed, and also return the functions and error branches that this process has reached."""
    error_branches.install()
    from tests.sim.pool import outcome_of

    return outcome_of(seed), error_branches.reached()
