"""How many of a table's tasks each Ray node gets."""

import asyncio
import random
from collections import Counter
from types import SimpleNamespace

import pytest

from raylog.actors import ray_internals
from raylog.actors.table_tasks import RayTasks, places_of


def places(**nodes):
    rows = [{"NodeID": name, "Resources": {"CPU": cpus, "memory": gib << 30}} for name, (cpus, gib) in nodes.items()]
    return Counter(place.ray_id for place in places_of(rows, random.Random(0)))


def test_cpus_and_memory_limit_a_nodes_tasks():
    assert places(head=(0, 8), large=(4, 64), tight=(8, 2), tiny=(1, 0)) == {"large": 4, "tight": 2, "tiny": 1}


def test_a_cluster_that_declares_no_cpus_still_writes_tables():
    assert places(head=(0, 8)) == {"head": 1}


def test_a_large_cluster_spreads_the_tasks():
    found = places(**{f"node{number}": (16, 64) for number in range(100)})
    assert (len(found), set(found.values())) == (100, {2, 3})


@pytest.mark.parametrize(("drained", "width"), [([], 3), (["a"], 2), (["a", "b"], 7)])
async def test_draining_nodes_get_tasks_only_if_there_are_no_others(monkeypatch, drained, width):
    cpus = {"a": 1, "b": 2, "preempted": 4}
    rows = [{"NodeID": name, "Alive": True, "Resources": {"CPU": cpus[name], "memory": 8 << 30}} for name in cpus]
    monkeypatch.setattr("ray.nodes", lambda: rows)
    monkeypatch.setattr(ray_internals, "draining_node_ids", lambda: {"preempted"})
    tasks = RayTasks(SimpleNamespace(rng=random.Random(0)), lambda: None, avoided=drained)
    assert await asyncio.to_thread(lambda: tasks.width) == width
