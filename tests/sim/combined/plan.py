"""Decides the features and the operator's steps of a run from its seed alone."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, replace
from random import Random

from tests.sim.combined.estate import Estate
from tests.sim.combined.features import Features
from tests.sim.combined.scripts import SCRIPTS
from tests.sim.combined.site import Site
from tests.sim.combined.steps import STEPS, Step, step_of


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    features: Features
    steps: tuple[Step, ...]
    is_scripted: bool

    @classmethod
    def of(cls, seed: str) -> Plan:
        """Draw the plan of ``combined/NUMBER`` or ``combined/SCRIPT/NUMBER``."""
        script = SCRIPTS[seed.split("/")[1]] if seed.count("/") > 1 else None
        features = Features.drawn(Random(f"{seed}/features"), script.features if script else frozenset())
        if script and script.steps:
            return cls(features=features, steps=tuple(map(step_of, script.steps)), is_scripted=True)
        features = replace(features, has_high_offsets=not script and Random(f"{seed}/offsets").random() < 0.35)
        return cls(features=features, steps=_drawn_steps(features, Random(f"{seed}/steps")), is_scripted=False)

    def choose_site(self, estate: Estate, step: Step) -> Site | None:
        """Prefer the newest site that the step applies to, so that steps build on each other."""
        if not (sites := [site for site in estate.sites if step.applies(estate, site)]):
            return None
        return sites[-1] if self.is_scripted or estate.env.chance(0.5) else estate.env.rng.choice(sites)


def candidate_seeds(script_name: str, first: int = 0) -> Iterator[str]:
    """Yield the unscripted seeds that happen to draw a script's features and, in the same order, its steps.

    A search for a known fault can skip all other seeds without running them.
    """
    script = SCRIPTS[script_name]
    wanted = [step_of(step.case_of or step.take) for step in map(step_of, script.steps) if step.features]
    for number in itertools.count(first):
        plan = Plan.of(seed := f"combined/{number}")
        remaining = iter(plan.steps)
        if script.features <= plan.features.enabled and all(step in remaining for step in wanted):
            yield seed


def _drawn_steps(features: Features, rng: Random) -> tuple[Step, ...]:
    """A step that needs a branch, a standby or a link gets the step that creates one, somewhere before it."""
    possible = [step for step in STEPS if step.features <= features.enabled]
    steps: list[Step] = []
    for _ in range(rng.randint(2, 4)):
        (step,) = rng.choices(possible, [each.weight * (0.3 if each in steps else 1.0) for each in possible])
        if step.after is not None and step_of(step.after) not in steps:
            steps.insert(rng.randint(0, len(steps)), step_of(step.after))
        steps.append(step)
    return tuple(steps)
