"""The recorded seeds, and the order in which a search tries new ones."""

import itertools
import json
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from random import Random

from tests.sim.combined.plan import candidate_seeds
from tests.sim.detection.mutation import Mutation
from tests.sim.detection.trial import Trial, Verdict
from tests.sim.seeds import family_of, is_unscripted, sequence
from tests.sim.shape import Shape

SEEDS_FILE = Path(__file__).with_name("seeds.json")
_UNDETECTED_SHARE = 8
"""A mutation without any seed gets this many trials for each trial of one that only lacks an unscripted seed."""
_BROKEN_MAX = 3


def read_seeds(path: Path = SEEDS_FILE) -> dict[str, str]:
    seeds: dict[str, str] = json.loads(path.read_text())
    return seeds


def write_seeds(seeds: Mapping[str, str], path: Path = SEEDS_FILE) -> None:
    draft = path.with_suffix(".tmp")
    draft.write_text(json.dumps(seeds, indent=2, sort_keys=True) + "\n")
    draft.replace(path)


class Search:
    """The search for one mutation's seed: the recorded seed, then its scenario or script, then unscripted seeds."""

    def __init__(self, mutation: Mutation, recorded: str | None, *, first: int = 0) -> None:
        self.mutation = mutation
        self.verdicts: dict[str, Verdict | None] = {}
        """By seed. The verdict is None while the trial runs."""
        is_usable = recorded is not None and (is_unscripted(recorded) or family_of(recorded) == mutation.directed)
        self._recorded = recorded if is_usable else None
        self._directed = sequence([mutation.directed], first) if mutation.directed else None
        self._unscripted = unscripted_seeds(mutation, first)

    @property
    def detected_by(self) -> str | None:
        """The best seed that has detected the mutation in this search."""
        seeds = (seed for seed, verdict in self.verdicts.items() if verdict is Verdict.DETECTED)
        return max(seeds, key=is_unscripted, default=None)

    @property
    def seed_to_record(self) -> str | None:
        """The best seed, which remains the recorded one until a trial has refuted that."""
        untested = self._recorded if self._recorded and self.verdicts.get(self._recorded) is None else None
        return max(filter(None, (self.detected_by, untested)), key=is_unscripted, default=None)

    @property
    def is_over(self) -> bool:
        """Whether the mutation is found, or its patch fails so often that further trials are pointless."""
        broken = list(self.verdicts.values()).count(Verdict.BROKEN)
        is_found = self.detected_by is not None and is_unscripted(self.detected_by)
        return is_found or broken >= max(_BROKEN_MAX, len(self.verdicts) / 2)

    def next_trial(self) -> Trial:
        new = self._directed if self._directed and not self.detected_by else self._unscripted
        seed = next(seed for seed in itertools.chain([self._recorded], new) if seed and seed not in self.verdicts)
        self.verdicts[seed] = None
        return Trial(self.mutation.name, seed)


def unscripted_seeds(mutation: Mutation, first: int) -> Iterator[str]:
    """Yield the unscripted seeds to try. Skip those that lack the features or steps which the mutation needs."""
    if script := (mutation.directed or "").partition("/")[2]:
        return candidate_seeds(script, first)
    seeds, needs = sequence([mutation.unscripted], first), mutation.needs
    return (seed for seed in seeds if needs is None or needs(Shape.drawn(Random(f"{seed}/run"), seed)))


def interleave(searches: Iterable[Search], trials_max: float) -> Iterator[Trial]:
    """Yield the trials of all searches in turn, so that one rare anomaly cannot use up the budget."""
    left = list(searches)
    while left := [search for search in left if not search.is_over and len(search.verdicts) < trials_max]:
        yield min(
            left, key=lambda each: len(each.verdicts) * (_UNDETECTED_SHARE if each.detected_by else 1)
        ).next_trial()


def summary(seeds: Mapping[str, str | None]) -> str:
    """List the mutations that are not found, and count all of them. ``seeds`` has each mutation's seed, if any."""
    directed = [f"only directed: {name} ({seed})" for name, seed in seeds.items() if seed and not is_unscripted(seed)]
    missing = [f"NOT DETECTED: {name}" for name, seed in seeds.items() if not seed]
    counts = (
        f"{len(seeds)} mutations: {len(seeds) - len(directed) - len(missing)} found by unscripted seeds, "
        f"{len(directed)} detected only by a scenario or script, {len(missing)} not detected"
    )
    return "\n".join([*directed, *missing, counts])
