"""Runs seeds of the combined simulation, in which no cluster may serve a foreign record or lose a guaranteed one."""

from collections import Counter

import pytest

from tests.sim.pool import run_seed, run_seeds

pytestmark = pytest.mark.timeout(900)

SCRIPTED = {
    "cleaned_follower": {"failed-over", "tx-ended"},
    "cleaned_link": {"promoted"},
    "crashed_backup": {"backed-up"},
    "abandoned_update": {"abandoned"},
    "stale_wal": {"refused"},
    "detach_and_restore": {"branched", "detached", "restored"},
    "early_failover": {"failed-over", "commit", "committed"},
    "lost_wal": {"wal-lost"},
    "recreated_topic": {"recreated", "interrupted"},
    "moving_restore": {"move"},
}
"""Scripts, with the events that they are meant to cause."""


@pytest.mark.long
@pytest.mark.parametrize("seed", ["standby_defaults/0", "branch_defaults/0"])
def test_combined_features_damage_nothing(seed: str) -> None:
    report = run_seed(f"combined/{seed}")
    assert not report.anomalies, f"again: make sim SEED={report.seed}\n{report.text()}"
    assert sum(line.split()[1] == "audited" for line in report.trace.lines) > 1


@pytest.mark.long
def test_every_kind_of_copy_is_made_and_damages_nothing() -> None:
    seen: Counter[str] = Counter()
    for outcome in run_seeds(f"combined/{seed}" for seed in (*range(1, 5), *(f"{name}/0" for name in SCRIPTED))):
        assert not outcome.anomalies, f"again: make sim SEED={outcome.seed}\n{outcome.text}"
        seen.update(outcome.events)
    assert all(seen[event] for events in SCRIPTED.values() for event in events), seen
