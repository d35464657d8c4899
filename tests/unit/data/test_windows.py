"""Windows have every offset once, and are of the wanted size."""

from random import Random

import pytest

from raylog.data.streams import window_ends


@pytest.mark.parametrize("seed", range(50))
def test_windows_lead_to_the_end_of_all_partitions_together(seed: int) -> None:
    rng = Random(seed)
    records_max = rng.randrange(1, 200)
    starts = {partition: rng.randrange(1000) for partition in range(rng.randrange(1, 9))}
    ends = {partition: start + rng.choice((0, 1, 50, 3000)) for partition, start in starts.items()}
    while starts != ends:
        found = window_ends(starts, ends, records_max)
        sizes = {partition: found[partition] - start for partition, start in starts.items()}
        left = {partition: ends[partition] - start for partition, start in starts.items()}
        assert min(sum(left.values()), records_max) <= sum(sizes.values()) < records_max + len(starts)
        assert all(0 <= sizes[partition] <= left[partition] for partition in starts)
        if sum(left.values()) > records_max:
            assert all(sizes[one] - 1 <= left[one] * records_max / sum(left.values()) for one in starts)
        starts = found
