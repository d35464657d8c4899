"""``raylog doctor --store`` finds the size of each leader's newest checkpoint while index pages are not enabled."""

from pathlib import Path

import pytest

from raylog.client.facts.bucket import gather_bucket_facts
from raylog.model.features import INDEX_PAGES_SINCE
from raylog.model.ids import LeaderId
from raylog.model.runtime.clock import SystemClock, system_random
from raylog.storage.keys import checkpoint_key, leader_prefix
from raylog.storage.stores.store_url import opened
from tests.unit.deletion.test_collector import with_metadata


@pytest.mark.parametrize(("version", "sizes"), [(INDEX_PAGES_SINCE - 1, {1: 200, 2: 100}), (INDEX_PAGES_SINCE, {})])
async def test_the_newest_checkpoint_of_each_leader_is_measured(tmp_path: Path, version: int, sizes: dict) -> None:
    async with opened(str(tmp_path), "--store", SystemClock(), system_random()) as store:
        await with_metadata(store, version)
        for leader, slot, size in ((1, 5, 300), (1, 9, 200), (2, 1, 100)):
            await store.put(checkpoint_key(leader_prefix(LeaderId(leader)), slot), [bytes(size)])
    facts = await gather_bucket_facts(str(tmp_path), 30)
    assert (facts.metadata_version, facts.checkpoint_bytes) == (version, sizes)
