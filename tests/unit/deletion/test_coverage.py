"""The used ranges of an object equal the set of its used bytes, in whatever order and however often they are added."""

from random import Random

from raylog.deletion.coverage import Coverage, covers, used_bytes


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
