"""The command of ``make bench NAME=elasticity``."""

import logging
from collections.abc import Sequence
from dataclasses import replace
from typing import Annotated

import typer

from bench import frame
from bench.elasticity.cluster import simulate
from bench.elasticity.loads import CASES
from bench.elasticity.scenario import Sample
from raylog.model.limits import MIB


def elasticity(
    case: Annotated[list[str] | None, typer.Option(help=f"Run only these: {', '.join(CASES)}.")] = None,
    seeds: Annotated[int | None, typer.Option(min=1, help="Run each case this many times.")] = None,
    trace_s: Annotated[int, typer.Option(min=0, help="Print the cluster's state at this interval.")] = 0,
) -> frame.Table:
    """Simulate how the autoscaler and the balancer follow changing loads. Fails if a case misses its target."""
    if unknown := set(case or ()) - set(CASES):
        raise typer.BadParameter(f"There is no case {min(unknown)!r}. Choose from {', '.join(CASES)}.")
    logging.getLogger("raylog").setLevel(logging.ERROR)
    table = [["simulated load", "overloaded, s", "most nodes billed", "nodes serving at the end", "moves", "drains"]]
    missed = []
    for name in case or CASES:
        title, scenario, overloaded_s_max, billed_max, serving_max, usual_seeds, from_s = CASES[name]
        runs = []
        for seed in range(seeds or usual_seeds):
            samples = [one for one in simulate(replace(scenario, seed=seed)) if one.at_s >= from_s]
            if trace_s:
                _trace(samples[:: max(1, trace_s // scenario.tick_s)], from_s)
            overloaded_s = scenario.tick_s * sum(one.is_overloaded for one in samples)
            billed, first, last = max(one.billed for one in samples), samples[0], samples[-1]
            runs.append((overloaded_s, billed, last.serving, last.moves - first.moves, last.drains - first.drains))
            if overloaded_s > overloaded_s_max or billed > billed_max or last.serving > serving_max:
                missed.append(f"{name} (seed {seed})")
        table.append([title, *map(_span, zip(*runs, strict=True))])
        frame.CONSOLE.print("; ".join(f"{head}: {cell}" for head, cell in zip(table[0], table[-1], strict=True)))
    assert not missed, f"These cases missed their targets: {', '.join(missed)}"
    return table


def _span(values: Sequence[int]) -> str:
    return " to ".join(f"{value:,}" for value in sorted({min(values), max(values)}))


def _trace(samples: Sequence[Sample], from_s: int) -> None:
    frame.CONSOLE.print("second   MiB/s  served serving  billed gateway    mean  leader   moves")
    for one in samples:
        frame.CONSOLE.print(
            f"{one.at_s - from_s:6.0f}{one.offered_bytes_s / MIB:8.0f}{one.served_bytes_s / MIB:8.0f}{one.serving:8}"
            f"{one.billed:8}{one.busiest_gateway:8.2f}{one.mean_gateway:8.2f}{one.busiest_leader:8.2f}{one.moves:8}"
        )


if __name__ == "__main__":
    frame.run(elasticity)
