"""A small experiment to sweep, and made-up results."""

from dataclasses import fields

from raylog.lab.simulation.figures import Summary
from raylog.lab.sweeps.figures import Run, Variant
from raylog.lab.sweeps.result import Sweep

EXPERIMENT = """
title: A small spike
seconds: 10min
cluster: {zones: 3, broker: {raylog.scaling.nodes.min: 3, raylog.scaling.nodes.max: 9}}
topics: [{name: orders, partitions: 24}]
load: [{topic: orders, shape: spike, rate: 50MiB/s, peak: 450MiB/s, from: 1min, for: 4min}]
"""
TRACE = "time,topic,MiB/s\n" + "".join(f"2026-01-05T00:0{at}:00Z,orders,{50 + 60 * at}\n" for at in range(6))
POLICY = """
class Spare:
    def __init__(self, nodes=1):
        self.nodes = nodes

    def decide(self, cluster):
        return cluster.needed + self.nodes
"""


def write_inputs(folder):
    for name, text in {"small.yaml": EXPERIMENT, "trace.csv": TRACE, "spare.py": POLICY}.items():
        (folder / name).write_text(text)


def run_of(overloaded_s, dollars, seed=1, **changed):
    figures = {each.name: 0 for each in fields(Summary)} | {"overloaded_s": overloaded_s, "dollars": dollars}
    return Run(seed=seed, summary=Summary(**figures), **changed)


def sweep_of(*runs):
    """Takes the runs of each variant, beginning with the default."""
    variants = [
        Variant(
            number=at + 1, policy="default", settings={"scaling.up_s": at} if at else {}, is_default=not at, runs=each
        )
        for at, each in enumerate(runs)
    ]
    return Sweep(name="made-up", title="Made up", settings={}, variants=variants)
