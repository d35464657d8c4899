"""The used ranges of an object equal the set of its used bytes, in whatever order and however often they are added."""

from collections import defaultdict
from contextlib import closing
from random import Random

import pytest

from raylog.deletion.coverage import BucketCoverage, Coverage, covers, used_bytes


def test_ranges_match_a_set_of_bytes():
    rng, coverage = Random(1), Coverage()
    for number in range(200):
        used = set()
        for _ in range(12):
            start = rng.randrange(30)
            end = start + rng.randint(1, 6)
            assert covers(coverage.bounds(number), start, end) == used.issuperset(range(start, end))
            coverage.add(number, start, end)
            used.update(range(start, end))
            assert used_bytes(coverage.bounds(number)) == len(used)


@pytest.mark.parametrize("held_max", [1, 7, 400, 10_000])
def test_ranges_are_the_same_after_spilling_to_a_file(monkeypatch, held_max):
    monkeypatch.setattr("raylog.deletion.coverage._HELD_MAX", held_max)
    rng, used = Random(1), {"a/": defaultdict(set), "b/": defaultdict(set)}
    with closing(BucketCoverage()) as coverage:
        for _ in range(1000):
            folder, number, start = rng.choice(list(used)), rng.randrange(100) << 57, rng.randrange(30)
            if size := rng.randrange(6):
                coverage.add(folder, number, start, start + size)
            else:
                coverage.include(folder, number)
            used[folder][number].update(range(start, start + size))
        assert coverage.folders() == list(used)
        for folder, expected in used.items():
            found = list(coverage.objects(folder))
            assert [number for number, _ in found] == sorted(expected)
            for number, bounds in found:
                assert used_bytes(bounds) == len(expected[number])
                assert all(covers(bounds, at, at + 2) == ({at, at + 1} <= expected[number]) for at in range(36))
