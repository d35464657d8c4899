"""Takes the steps of a model in every order, and finds the shortest way to a state that breaks a rule.

A model is a protocol written small: its state, the steps that processes, the network and the bucket can take next, and
the rules of every state. Tests of the code see some orders of these steps, and this sees all, as far as the model goes.
So the bounds, such as how many writers there are and how often one crashes, belong to the model: it offers no step
beyond them.

A state is a value: a NamedTuple or another tuple, of tuples, frozensets, numbers and strings. Two ways to the same
state are one from there on. So leave out of it what no step and no rule will look at again.
"""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from typing import Protocol

from tests.harness.python_gc import gc_paused


class Model[State: Hashable](Protocol):
    @property
    def start(self) -> State: ...

    def steps(self, state: State) -> Iterable[tuple[str, State]]:
        """Everything that can happen next: what it is, in words, and the state after it."""
        ...

    def broken_rule(self, state: State) -> str | None:
        """The rule that the state breaks."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Explored[State: Hashable]:
    """What an exploration has found. A model whose rules hold has no ``broken_rule``, and then ``states`` is all of
    them."""

    states: int
    broken_rule: str | None = None
    way: tuple[str, ...] = ()
    """The steps from the start to the state that breaks the rule. No way is shorter."""
    end: State | None = None

    def __str__(self) -> str:
        if self.broken_rule is None:
            return f"All rules hold in {self.states:,} states."
        steps = [f"{number:3}. {step}" for number, step in enumerate(self.way, start=1)]
        return "\n".join((f"{self.broken_rule}, after {len(steps)} steps:", *steps, f"The state is then {self.end}"))


def explore[State: Hashable](model: Model[State], *, states_max: int = 5_000_000) -> Explored[State]:
    """Go through all states of the model, the nearest first, up to one that breaks a rule. Raises OverflowError if
    there are more than ``states_max``, which take some GB: then nothing is known, and the model needs closer bounds."""
    came_by: dict[State, tuple[State, str] | None] = {model.start: None}
    nearest = [model.start]
    with gc_paused():  # states have no cycles, and every collection would scan them all
        while nearest:
            next_ones = []
            for state in nearest:
                if (rule := model.broken_rule(state)) is not None:
                    return Explored(states=len(came_by), broken_rule=rule, way=_way(came_by, state), end=state)
                for step, after in model.steps(state):
                    if after not in came_by:
                        came_by[after] = (state, step)
                        next_ones.append(after)
            if len(came_by) > states_max:
                raise OverflowError(f"The model has more than {states_max:,} states.")
            nearest = next_ones
    return Explored(states=len(came_by))


def _way[State: Hashable](came_by: dict[State, tuple[State, str] | None], state: State) -> tuple[str, ...]:
    steps = []
    while (origin := came_by[state]) is not None:
        state, step = origin
        steps.append(step)
    return tuple(reversed(steps))
