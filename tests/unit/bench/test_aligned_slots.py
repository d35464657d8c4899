"""With the real roles in virtual time, a record that goes through the bucket waits for one flush interval."""

from functools import partial

import pytest

from bench.many_nodes.cluster import simulate
from bench.many_nodes.scenarios import steady_load
from bench.many_nodes.setup import Setup

SETUP = Setup(nodes=3, leaders=2, mib_s=24, partitions=6, producers=3, groups=0, members=1, warm_up_s=2, seconds=5)


@pytest.mark.long
def test_marked_references_shorten_the_wait_without_more_slots(monkeypatch):
    aligned = simulate(SETUP, partial(steady_load, compacts=False))
    monkeypatch.setattr("raylog.gateway.uploads.uploader.as_last", lambda reference, _: reference)
    unaligned = simulate(SETUP, partial(steady_load, compacts=False))
    assert aligned["produce: p50, ms"] < 0.9 * unaligned["produce: p50, ms"]
    for figures in (aligned, unaligned):
        assert figures["PUT: slots, per s"] == pytest.approx(SETUP.leaders * 1000 / SETUP.interval_ms, rel=0.1)
