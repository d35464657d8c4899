"""The declaration of mutations, in the files under ``tests/sim`` whose names end with ``mutations.py``."""

import importlib
import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

from tests.ci.tree import ROOT
from tests.sim.combined.run import COMBINED
from tests.sim.seeds import SINGLE
from tests.sim.shape import Shape

Patches = Callable[[], AbstractContextManager[None]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Mutation:
    name: str
    applied: Patches
    """Returns the context in which the guard is disabled."""
    anomaly: str
    """A regular expression for the damage that the guard prevents."""
    unscripted: str = SINGLE
    """The family of unscripted seeds that exercises the guard."""
    directed: str | None = None
    """The family of a scenario or script that provokes the damage, if unscripted seeds may miss it."""
    needs: Callable[[Shape], bool] | None = None
    """If set, a search skips the unscripted seeds of one cluster whose shape cannot provoke the damage."""


_DECLARED: dict[str, Mutation] = {}


def mutation(
    *, anomaly: str, combined: bool = False, directed: str | None = None, needs: Callable[[Shape], bool] | None = None
) -> Callable[[Callable[[], Iterator[None]]], Patches]:
    """Declare a generator that disables a guard while it is suspended. Name it after the guard.

    ``combined`` selects the simulation of several clusters for the unscripted seeds.
    """
    assert not re.search(anomaly, ""), f"{anomaly!r} matches every anomaly"

    def declare(generator: Callable[[], Iterator[None]]) -> Patches:
        name, applied = generator.__name__, contextmanager(generator)
        assert name not in _DECLARED, f"two mutations are named {name}"
        family = COMBINED if combined else SINGLE
        _DECLARED[name] = Mutation(
            name=name, applied=applied, anomaly=anomaly, unscripted=family, directed=directed, needs=needs
        )
        return applied

    return declare


def all_mutations() -> dict[str, Mutation]:
    """Return the mutations of both simulations, by name."""
    for file in sorted((ROOT / "tests/sim").rglob("*mutations.py")):
        if not file.name.startswith("test_"):
            importlib.import_module(".".join(file.relative_to(ROOT).with_suffix("").parts))
    return dict(sorted(_DECLARED.items()))
