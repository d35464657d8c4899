"""The guard suspends the GCS of a head that is cut off, and no other."""

from dataclasses import dataclass, field
from enum import Enum, auto
from random import Random

import pytest

from raylog.actors.startup.gcs_guard import RECOVERY_S, SETTLE_S, SILENCE_S, GcsGuard, NoMarker, Reading, guarded_nodes
from raylog.storage.takeover_marker import STALE_S, TakeoverMarker

ALL, ONE, NONE = frozenset("bc"), frozenset("b"), frozenset[str]()
SEEDS = [*range(3), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(3, 60))]
ROUND_S_MAX = 9
"""The longest round of probes, if the bucket times out."""
TCP_RECOVERY_S = 60
"""The kernel retransmits on the GCS's connections, even while the GCS is suspended."""
CHECK_PERIOD_S = 3


class Bucket(Enum):
    EMPTY = auto()
    STALE = auto()
    RENEWED = auto()
    BEACONS = auto()
    UNREACHABLE = auto()


@dataclass
class Head:
    """A guard with its clock, and a model of the silence that Ray counts against the nodes."""

    guard: GcsGuard = field(default_factory=lambda: GcsGuard(0))
    now_s: float = 0
    renewals: int = 0
    unanswered_s: float = 0
    """For how long the running GCS has had no response."""
    answered_s: float = 0
    running_s: float = 0

    def spend(self, seconds: float, responding: frozenset[str], bucket: Bucket, round_s: float = 1) -> set[bool]:
        """Return the values that ``is_suspended`` has had after each round."""
        end_s, states = self.now_s + seconds, set()
        while self.now_s < end_s:
            self.now_s += round_s
            self._check(responding, round_s)
            if responding:
                self.guard.on_responses(responding, ALL, self.now_s)
            else:
                self.guard.on_silence(self._read(bucket), self.now_s)
            states.add(self.guard.is_suspended)
        return states

    def _check(self, responding: frozenset[str], round_s: float) -> None:
        self.answered_s = self.answered_s + round_s if responding else 0
        if self.guard.is_suspended:
            self.running_s = 0
            return
        self.running_s += round_s
        if not responding:
            self.unanswered_s += round_s
        elif self.answered_s >= TCP_RECOVERY_S and self.running_s >= CHECK_PERIOD_S:
            self.unanswered_s = 0

    def _read(self, bucket: Bucket) -> Reading:
        if bucket is Bucket.BEACONS:
            return NoMarker.BEACONS
        if bucket in (Bucket.EMPTY, Bucket.UNREACHABLE):
            return NoMarker.ABSENT if bucket is Bucket.EMPTY else NoMarker.UNREADABLE
        self.renewals += bucket is Bucket.RENEWED
        return TakeoverMarker(deployment_id="d", node="b", since_ms=0, renewals=self.renewals)


def cut_off() -> Head:
    head = Head()
    head.spend(SILENCE_S, NONE, Bucket.RENEWED)
    assert head.guard.is_suspended
    return head


def after_random_faults(rng: Random) -> Head:
    head = Head()
    for _ in range(rng.randrange(20)):
        head.spend(rng.expovariate(1 / 30), rng.choice([ALL, ONE, NONE, NONE]), rng.choice(list(Bucket)))
    return head


@pytest.mark.parametrize(
    ("zones", "guarded"),
    [
        ({"head": "a"}, ""),
        ({"head": "a", "b": "a", "c": "a"}, ""),
        ({"head": "a", "b": "b", "c": "b"}, ""),
        ({"head": None, "b": None, "c": None}, ""),
        ({"head": None, "b": "b", "c": "c"}, ""),
        ({"head": "a", "b": "b", "c": None}, ""),
        ({"head": "a", "a": "a", "b": "b", "c": "c"}, "bc"),
        ({"head": "d", "a": "a", "b": "b", "c": "c"}, "abc"),
        ({"head": None, "a": "a", "b": "b", "c": "c"}, "abc"),
    ],
)
def test_the_nodes_of_other_zones_are_guarded_if_there_are_three_zones(zones, guarded):
    assert guarded_nodes(zones, "head") == set(guarded)


@pytest.mark.parametrize("bucket", [Bucket.RENEWED, Bucket.BEACONS, Bucket.UNREACHABLE])
def test_a_cut_suspends_the_gcs_until_all_nodes_have_settled(bucket):
    head = Head()
    assert head.spend(SILENCE_S - 1, NONE, bucket) == {False}
    assert head.spend(3600, NONE, bucket) == {True}
    assert head.spend(SETTLE_S, ALL, bucket) == {True}
    assert head.spend(600, ALL, bucket) == {False}


@pytest.mark.parametrize("bucket", [Bucket.EMPTY, Bucket.STALE])
def test_the_only_survivor_is_never_suspended(bucket):
    assert Head().spend(600, NONE, bucket) == {False}


def test_a_brief_failure_of_the_bucket_does_not_suspend_the_only_survivor():
    head = Head()
    for _ in range(5):
        assert head.spend(SILENCE_S, NONE, Bucket.STALE) | head.spend(STALE_S, NONE, Bucket.UNREACHABLE) == {False}


@pytest.mark.parametrize("bucket", [Bucket.EMPTY, Bucket.STALE])
def test_the_standby_gets_time_to_renew_its_marker_after_an_outage_of_the_bucket(bucket):
    head = cut_off()
    head.spend(60, NONE, Bucket.UNREACHABLE)
    assert head.spend(STALE_S, NONE, bucket) | head.spend(60, NONE, Bucket.RENEWED) == {True}


def test_the_gcs_resumes_when_the_beacons_stop_but_not_when_one_read_misses_them():
    head = Head()
    head.spend(SILENCE_S, NONE, Bucket.BEACONS)
    for _ in range(3):
        assert head.spend(STALE_S - 1, NONE, Bucket.EMPTY) | head.spend(1, NONE, Bucket.BEACONS) == {True}
    head.spend(STALE_S, NONE, Bucket.EMPTY)
    assert not head.guard.is_suspended


def test_beacons_do_not_count_after_a_takeover_until_the_cluster_has_recovered():
    head = cut_off()
    head.spend(STALE_S + 1, NONE, Bucket.BEACONS)
    assert head.spend(60, NONE, Bucket.BEACONS) == {False}
    head.spend(RECOVERY_S + 1, ALL, Bucket.EMPTY)
    head.spend(SILENCE_S, NONE, Bucket.BEACONS)
    assert head.guard.is_suspended


def test_a_late_takeover_suspends_the_gcs_immediately():
    head = Head()
    head.spend(60, NONE, Bucket.EMPTY)
    head.spend(2, NONE, Bucket.RENEWED)
    assert head.guard.is_suspended


def test_the_gcs_waits_for_a_zone_that_returns_later_but_not_for_ever():
    head = cut_off()
    assert head.spend(RECOVERY_S, ONE, Bucket.RENEWED) == {True}
    assert head.spend(600, ONE, Bucket.RENEWED) == {False}


def test_a_cut_after_a_full_recovery_is_treated_like_the_first():
    head = cut_off()
    head.spend(SETTLE_S + RECOVERY_S + 1, ALL, Bucket.EMPTY)
    assert head.spend(SILENCE_S - 1, NONE, Bucket.UNREACHABLE) == {False}
    assert head.spend(1, NONE, Bucket.UNREACHABLE) == {True}
    head.spend(SETTLE_S + 1, ALL, Bucket.EMPTY)
    assert not head.guard.is_suspended


@pytest.mark.parametrize("seed", SEEDS)
def test_a_flapping_network_never_uses_up_rays_checks(seed):
    rng, head = Random(seed), Head()
    cut_s, healed_s = rng.choice([3, 15, 100]), rng.choice([3, 15, 50])
    buckets = rng.choice(
        [[Bucket.RENEWED], [Bucket.BEACONS], [Bucket.UNREACHABLE], [Bucket.RENEWED, Bucket.UNREACHABLE]]
    )
    for _ in range(100):
        head.spend(rng.uniform(1, 2 * cut_s), NONE, rng.choice(buckets), rng.uniform(3, ROUND_S_MAX))
        assert head.unanswered_s < 150
        head.spend(rng.uniform(1, 2 * healed_s), ALL, Bucket.EMPTY)


@pytest.mark.parametrize("seed", SEEDS)
def test_after_any_faults_the_gcs_runs_while_a_node_responds(seed):
    rng = Random(seed)
    head = after_random_faults(rng)
    head.spend(RECOVERY_S, rng.choice([ALL, ONE]), rng.choice(list(Bucket)))
    for _ in range(10):
        assert head.spend(30, rng.choice([ALL, ONE]), rng.choice(list(Bucket))) == {False}


@pytest.mark.parametrize("seed", SEEDS)
def test_after_any_faults_the_only_survivor_is_released(seed):
    rng = Random(seed)
    head, bucket = after_random_faults(rng), rng.choice([Bucket.EMPTY, Bucket.STALE])
    head.spend(STALE_S, NONE, bucket)
    assert head.spend(300, NONE, bucket) == {False}


@pytest.mark.parametrize("seed", SEEDS)
def test_after_any_faults_a_cut_suspends_the_gcs(seed):
    rng = Random(seed)
    head, bucket = after_random_faults(rng), rng.choice([Bucket.RENEWED, Bucket.UNREACHABLE])
    head.spend(SILENCE_S, NONE, bucket)
    assert head.spend(300, NONE, bucket) == {True}
