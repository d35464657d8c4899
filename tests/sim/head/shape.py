"""Draws the clusters of the seeds like ``head/17``."""

from dataclasses import replace
from random import Random

from tests.sim.availability.kinds import LastingFault
from tests.sim.shape import Operation, Shape

_LAYOUTS = ((1, 1, 1),) * 5 + ((1, 1, 1, 1), (2, 2, 2), (1, 2, 1), (1, 1, 3), (2, 1, 1))
"""The number of nodes in each zone."""


def drawn_shape(seed: str) -> Shape:
    """Draw the features of any zoned cluster, except those that only lengthen a run."""
    rng = Random(f"{seed}/layout")
    while not (shape := Shape.drawn(rng, seed, is_plain=True)).has_zones:
        pass
    nodes = sum(zone_sizes := rng.choice(_LAYOUTS))
    operations = (each for each in shape.operations if each is not Operation.CUT_POWER)  # it would cut a node twice
    shape = replace(
        shape,
        gateways=nodes,
        nodes_per_zone=min(zone_sizes),
        zone_sizes=zone_sizes,
        gateways_per_node=min(shape.gateways_per_node, 2 if nodes == 3 else 1),
        has_nodes=True,
        watches_roles=True,
        has_standby=True,
        is_head_bare=rng.random() < 0.2,
        has_branch=False,
        operations=(*operations, Operation.DISTURB_HEAD),
    )
    return replace(shape, lasting_fault=LastingFault.drawn(shape, rng) if rng.random() < 0.4 else None)
