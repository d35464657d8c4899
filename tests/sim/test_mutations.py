"""Each guard of the production code is disabled in turn, and a simulation must report the damage that it prevents."""

from collections.abc import Callable, Iterator

import pytest

from tests.sim.detection.mutation import all_mutations
from tests.sim.detection.search import Search, interleave, read_seeds
from tests.sim.detection.trial import Finding, Trial, findings, run_trial
from tests.sim.workers import Workers

pytestmark = pytest.mark.timeout(0)  # the workers limit each trial

UNSCRIPTED_SEEDS = 300
DIRECTED_SEEDS = 60
OWN_SEEDS = 4
"""The trials that each mutation gets even if others have used up the shared budget."""


@pytest.fixture(scope="module")
def workers() -> Iterator[Workers[Trial, Finding]]:
    with Workers(run_trial, 1) as started:
        yield started


@pytest.fixture(scope="module")
def spare_seeds(pytestconfig: pytest.Config) -> Iterator[int]:
    """Return the budget that all searches share: each trial after a mutation's ``OWN_SEEDS`` takes one item."""
    return iter(range(pytestconfig.getoption("spare_seeds")))


@pytest.mark.parametrize("name", all_mutations())
def test_a_disabled_guard_is_detected(
    name: str,
    workers: Workers[Trial, Finding],
    spare_seeds: Iterator[int],
    record_property: Callable[[str, object], None],
) -> None:
    """Any change to the code can alter a seed's run, so a bounded search follows the recorded seed."""
    search = Search(all_mutations()[name], read_seeds().get(name))
    trials = interleave([search], DIRECTED_SEEDS if search.mutation.directed else UNSCRIPTED_SEEDS)
    examples = {}
    for trial, finding in findings(workers, trials):
        search.verdicts[trial.seed] = finding.verdict
        examples[finding.verdict] = f"seed {trial.seed}: {finding.verdict} {finding.evidence}"
        if search.detected_by or (len(search.verdicts) >= OWN_SEEDS and next(spare_seeds, None) is None):
            break
    record_property("mutation", (name, search.detected_by))
    advice = f"None of {len(search.verdicts)} seeds detects it. Search further: make mutation-seeds ARGS={name}"
    assert search.detected_by, "\n".join([advice, *examples.values()])
