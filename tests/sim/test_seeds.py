"""Whole clusters in trouble, a seed each: nothing acknowledged is lost, nothing comes twice, everybody sees the
same."""

import asyncio
import os
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterable
from unittest.mock import AsyncMock, patch

import pytest

from raylog.controller.controller import Controller
from raylog.controller.standby import takeover
from raylog.controller.standby.takeover import Takeover
from raylog.partition.produce_order import EARLIER_BATCH_FAILED, RETRY_EARLIER_BATCH
from raylog.storage import takeover_marker
from raylog.storage.keys import UPLOADS_PREFIX
from tests.sim.availability.scenarios import FAULTS_WITHOUT_STANDBY
from tests.sim.batch_tables import TABLE_EVENTS
from tests.sim.pool import Outcome, outcome_of, run_seed, run_seeds
from tests.sim.relay.file_system import FileFault
from tests.sim.run import simulate
from tests.sim.scenarios import CHECKPOINT_ROWS, SCENARIOS
from tests.sim.seeds import HEAD
from tests.sim.shape import SPILLING_BYTES
from tests.sim.upload_scenarios import SKEWED_UPLOADS_SHAPE

pytestmark = pytest.mark.timeout(1800)  # fifty clusters take minutes, and the gate gives them the lowest priority

SEEDS = 50
"""These are fixed, so that the tests can count events. ``make sim`` runs new ones."""
DIRECTED_SEEDS = 3
"""Of each scenario."""
LASTING_FAULTS = len(FAULTS_WITHOUT_STANDBY)
MORE_SEEDS = {"balanced": 8, "unkept": 4, "transactions": 5, "redirects": 8, "lasting_fault": LASTING_FAULTS}
"""The balancer moves partitions in only one seed of three, few restores of an unkept past succeed, faults leave
some seeds with few transactions, and only every second backlog is cut."""
TROUBLE = ["kill", "pause", "resume", "usurp", "silence", "break", "weather", "move", "fenced", "trimmed", "catch-up"]
FILE_FAULTS = [f"file-{fault}" for fault in FileFault]
"""Each event is a call of the relay that the fault has hit."""
HAPPENED = {
    "balanced": {"balance": 2, "wants": 4},
    "drained": {"drain": 8, "clear": 4, "wal": 5},
    "lost_nodes": {"power-cut": 6, "elsewhere": 3},
    "lost_partner": {"partner-killed": 1, "partner-hung": 1, "steered": 6},
    "lost_uploading_zone": {"zone-killed": 1, "zone-hung": 1, "steered": 6},
    "repeated_losses": {"steered": 3, "kill": 3, "pause": 3},
    "lost_zones": {"zone-lost": 3, "served": 3, "elsewhere": 1},
    "collected_moves": {"in-between": 3},
    "resting": {"rest": 8},
    "full_disk": {"disk": 6, "kill": 6},
    "compacted": {"cleaned": 200, "kill": 8},
    "cut_off": {"cut-off": 3, "waited": 18},
    "cut_off_zones": {"cut-off": 3, "waited": 18},
    "without_bucket": {"cut-off": 3, "elsewhere": 3, "waited": 18},
    "empty_leaders_without_bucket": {"cut-off": 3, "move": 6, "elsewhere": 3, "waited": 18},
    "new_leaders_without_bucket": {"cut-off": 3, "elsewhere": 6},
    "share_groups": {"shared": 100, "kill": 6},
    "streams_groups": {"tasks": 30, "kill": 6},
    "transactions": {"tx-ended": 30, "kill": 6},
    "branched": {"branch": 3, "collected": 6},
    "branched_file_wals": {"branch": 1},
    "unflushed": {"branch": 15, "restored": 12, "kill": 3, "move": 3},
    "recovered_seconds": {"branch": 9, "kill": 9},
    "unkept": {"pause": 2, "restored": 1, "not-restored": 1, "no-branch": 1},
    "late_intent": {"pause": 3, "branch": 3},
    "overslept": {"pause": 2, "restored": 2},
    "collected_past": {"no-branch": 3},
    "sleeping_creator": {"pause": 3, "no-branch": 3},
    "paged": {"sealed": 20, "tx-ended": 10},
    "unreadable_pages": {"hidden": 3},
    "trimmed_while_sealing": {"sealed": 6},
    "slow_handovers": {"sealed": 20, "move": 6},
    "seeks": {"sought": 6, "unfinished-seek": 3},
    "rising_ends": {"end-rose": 100, "kill": 4},
    "orphans": {"fenced": 3},
    "redirects": {"move": 3, "hint": 1, "leaderless": 1, "disconnected": 1},
    "relay_faults": {"ring-read": 30, "wal-read": 30, "pause": 6, "relayed": 3} | dict.fromkeys(FILE_FAULTS, 1),
    "recreated": {"delay": 3},
    "subscribers": {"incremental": 100, "full-fetch": 50, "quiet-append": 50, "tx-wrote": 3, "quiet-acl": 1, "move": 2},
    "near_tails": {"near-read": 300, "tx-wrote": 60},
    "cleaned_tails": {"pause": 9, "tx-wrote": 18, "cleaned-read": 18},
    "overtaking_moves": {"move": 9, "delay": 9},
    "pipelined": {"move": 6, "failure": 6},
    "busy_relay": {"table-waited": 3, "ring-read": 30, "wal-read": 3},
    "suspended_table": {"pause": 3},
    "slow_leaders": {"delay": 3},
    "expired_uploads": {"pause": 18, "delay": 6},
    "failed_verifications": {"pause": 6, "tx-ended": 6},
    "stalled_wal": {"stall": 9, "waited": 3, "kill": 6},
    "stalls": {"stall": 9, "fenced": 1},
    "dropped_entries": {"dropped-entries": 2, "kill": 2},
    "zone_wals": {"outage": 4, "fenced": 4},
    "zone_takeovers": {"outage": 4, "fenced": 4},
    "lost_uploaders": {"struck-joined": 1, "struck-gathering": 1, "struck-writing": 1, "struck-written": 1},
    "hung_uploaders": {"struck-joined": 1, "struck-gathering": 1, "struck-writing": 1, "struck-written": 1},
    "skewed_uploads": {"pause": 2},
    "late_slots": {"delay": 9},
    "old_uploads": {"collected": 3, "kill": 9},
    "zones": {"orphan": 4, "kill": 8},
    "lasting_fault": {"left-fault": LASTING_FAULTS, "elsewhere": 4},
    "overloaded_roles": {"pause": 60, "spared": 3},
    "long_recoveries": {"kill": 9, "spared": 3},
    "shared_outage": {"outage": 2, "kill": 3, "spared": 3},
    "absent_watchers": {"cut-off": 3, "spared": 9},
    "gateways_without_ray": {"pause": 6, "spared": 3},
    "restarted_watcher": {"restarts": 3},
    "repeated_hangs": {"restarts": 3, "spared": 3},
    "lost_head_zone": {"power-cut": 4, "took-over": 3, "guest": 6, "stood-down": 3},
    "crash_without_head": {"took-over": 3, "guest": 7},
    "flapping_head": {"took-over": 6},
    "loaded_bucket_takeover": {"took-over": 3, "guest": 3, "stood-down": 3},
    "flapping_route": {"took-over": 3, "stood-down": 3},
    "lost_large_zone": {"power-cut": 6, "elsewhere": 3},
    "loaded_beacons": {"mode-ended": 3, "spared": 3},
    "stranded_target": {"mode-ended": 3},
    "lasting_head_loss": {"left-fault": 3, "power-cut": 2, "cut-off": 1, "took-over": 3, "guest": 6},
}
"""Least counts of what a scenario is about, in all of its seeds."""


@pytest.mark.parametrize("seed", ["0", "1"])
def test_a_few_clusters_lose_nothing(seed: str) -> None:
    """Runs in this process, which has already imported the simulation."""
    assert _events_of_sound([outcome_of(seed)])


@pytest.mark.long
def test_a_cluster_that_does_not_start_is_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Controller, "start", AsyncMock(side_effect=ValueError("a mistake")))
    found = run_seed("0").anomalies
    assert "a mistake" in found[0] and "did not start" in found[-1]


@pytest.mark.long
def test_nothing_is_lost_whatever_happens() -> None:
    """And a lot does happen, though a run has some of the kinds of trouble only."""
    outcomes = list(run_seeds(map(str, range(SEEDS))))
    seen = _events_of_sound(outcomes)
    assert 0.6 * sum(outcome.sent for outcome in outcomes) < sum(outcome.acknowledged for outcome in outcomes)
    assert all(seen[what] >= 3 for what in (*TROUBLE, *TABLE_EVENTS, "feed-passed")), seen
    assert all(seen[what] for what in (*FILE_FAULTS, "ring-read", "wal-read", "relayed")), seen


@pytest.mark.long
@pytest.mark.parametrize("scenario", sorted(SCENARIOS.keys() - {"outage", "short_tails", "spilling_outages"}))
def test_directed_trouble_happens_and_loses_nothing(scenario: str) -> None:
    """The others have tests of their own."""
    seeds = range(MORE_SEEDS.get(scenario, DIRECTED_SEEDS))
    seen = _events_of_sound(run_seeds(f"{scenario}/{seed}" for seed in seeds))
    assert all(seen[what] >= count for what, count in HAPPENED.get(scenario, {}).items()), seen


def _events_of_sound(outcomes: Iterable[Outcome]) -> Counter[str]:
    """What has happened in runs in which nothing is wrong."""
    seen: Counter[str] = Counter()
    for outcome in outcomes:
        assert not outcome.anomalies, f"again: make sim SEED={outcome.seed}\n{outcome.text}"
        seen.update(outcome.events)
    return seen


@pytest.mark.long
def test_an_outage_of_minutes_stops_clients_and_loses_nothing() -> None:
    """With a file WAL writes go on until it is full; with the bucket as the WAL they time out. Then all goes on by
    itself."""
    report = run_seed("outage/0")
    assert not report.anomalies, report.text()
    lines = report.trace.lines
    began, ended = (i for i, line in enumerate(lines) if line.split()[1] == "outage")
    last_put = max(i for i, line in enumerate(lines[:ended]) if " put-new " in line and line.endswith(" ok"))
    last_put_is_told_s = float(lines[max(began, last_put)].split()[0]) + 1
    told = Counter(
        (words[2].partition("-")[0], words[4])
        for words in map(str.split, lines[began:ended])
        if words[1] == "produced" and float(words[0]) > last_put_is_told_s
    )
    assert told["file", "none"] > 20, told
    assert told["file", "request_timed_out"], told
    assert told["object", "request_timed_out"], told
    assert not told["object", "none"], told


@pytest.mark.long
@pytest.mark.parametrize("seed", range(DIRECTED_SEEDS))
def test_skewed_clocks_do_not_make_leaders_refuse_references(seed: int) -> None:
    report = simulate(f"calm/{seed}", shape=SKEWED_UPLOADS_SHAPE, trouble=lambda run: asyncio.sleep(3.0))
    assert not report.anomalies, report.text()
    assert any(f"put-new {UPLOADS_PREFIX}" in line for line in report.trace.lines)
    # Producers also change their connections and lose their state, after which they have to resend in order.
    in_order = (EARLIER_BATCH_FAILED.message, RETRY_EARLIER_BATCH.message)
    events = (line.split() for line in report.trace.lines if not line.endswith(in_order))
    assert {words[4] for words in events if words[1] == "produced"} == {"none"}


@pytest.mark.long
def test_a_successor_never_finds_many_more_rows_than_a_checkpoint_falls_due_by() -> None:
    """Those of the slots that settle while the checkpoint is written come on top."""
    tails: list[int] = []
    covered: set[str] = set()
    for outcome in (run_seed(f"short_tails/{seed}") for seed in range(DIRECTED_SEEDS)):
        assert not outcome.anomalies, outcome.text()
        for words in map(str.split, outcome.trace.lines):
            if words[1] == "tail":
                tails.append(int(words[3]))
                covered.add(f"{outcome.seed} {words[2]} {words[4]}")
    assert max(tails) <= 2 * CHECKPOINT_ROWS, sorted(tails)
    assert sum(tails) > len(tails) * CHECKPOINT_ROWS / 5 and len(covered) > 12, (sorted(tails), covered)


@pytest.mark.long
def test_outages_longer_than_memory_lasts_stop_nobody_whose_wal_has_room() -> None:
    """What is in the WAL alone is read by consumers, brought into slots by its leader, and by the next one after a
    kill."""
    spilled_bytes = []
    for outcome in (run_seed(f"spilling_outages/{seed}") for seed in range(DIRECTED_SEEDS)):
        assert not outcome.anomalies, outcome.text()
        events = (line.split() for line in outcome.trace.lines)
        spilled_bytes.append(max(int(words[3]) for words in events if words[1] == "spilled"))
    assert min(spilled_bytes) > SPILLING_BYTES, spilled_bytes


@pytest.mark.long
def test_clusters_with_a_standby_controller_lose_nothing() -> None:
    seen = _events_of_sound(run_seeds(f"{HEAD}/{seed}" for seed in range(10)))
    assert all(seen[what] for what in ("took-over", "guest", "stood-down")), seen


@pytest.mark.long
@pytest.mark.parametrize(
    ("seed", "owner", "guard", "replacement", "anomaly"),
    [
        ("lasting_head_loss/0", Takeover, "_decide", lambda *_: None, "^unavailable with LOST_HEAD_ZONE"),
        ("lasting_head_loss/1", Takeover, "_decide", lambda *_: None, "^unavailable with CUT_HEAD_ZONE"),
        ("broken_link/0", Takeover, "_are_most", lambda _, zones: zones > 0, "^needless takeover"),
        ("cut_head_zone/0", takeover_marker, "wait_for_hand_back", AsyncMock(), "^duel|^unavailable"),
        ("cut_head_zone/0", takeover, "PATIENCE_S", 0.0, "^early hand-back"),
        ("new_head/0", Controller, "_check_ownership", lambda *_: None, "^duel"),
    ],
    ids=["power loss", "cut", "majority", "marker", "all roles", "ownership"],
)
def test_the_scenarios_notice_a_standby_that_is_missing_or_rash(
    seed: str, owner: object, guard: str, replacement: object, anomaly: str
) -> None:
    with patch.object(owner, guard, replacement):
        found = run_seed(seed).anomalies
    assert any(re.search(anomaly, each) for each in found), found


@pytest.mark.long
def test_a_seed_gives_the_same_run_in_every_process() -> None:
    """Every callback, event and byte in the bucket, with strings and addresses hashed differently. Seed 5 has a
    relay, whose keys and names differ too."""
    seeds = ("5", "8", "resting/1", "lost_zones/1", "combined/1", "head/5")
    digests = [_digests(hash_seed, seeds) for hash_seed in ("1", "4242")]
    assert digests[0] == digests[1]
    assert len(set(digests[0].splitlines())) == len(seeds)


def _digests(hash_seed: str, seeds: tuple[str, ...]) -> str:
    command = [sys.executable, "-m", "tests.sim", "--digest", *(f"--seed={seed}" for seed in seeds)]
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    return subprocess.run(command, env=environment, check=True, capture_output=True, text=True).stdout
