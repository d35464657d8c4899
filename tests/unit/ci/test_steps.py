"""The steps cover every test, the tree's hash alone selects those of continuous integration, and the gate is fixed."""

import re
import subprocess
import tomllib

import pytest

from tests.ci.gate import gate_steps
from tests.ci.report import has_passed
from tests.ci.runner import Result, Status
from tests.ci.steps import ROOT, Lane, ci_steps, rotating_steps, select
from tests.ci.tree import git, working_tree

STEPS = ci_steps()
NAMED_IN_CI = re.findall(r'^always="(.+)"', (ROOT / ".ci/run").read_text(), re.M)[0].split()
ALWAYS = select(STEPS, [*NAMED_IN_CI, "test-cluster/upgrade"])
BY_HAND = {
    "test-hosts": "tests/hosts",
    "test-kubernetes": "tests/kubernetes",
    "test-examples": "tests/examples",
    "test-company": "tests/company",
    "test-mirror": "tests/mirror",
    "test-nfs": "tests/nfs",
    "test-arm": "tests/arm",
    "soak": "tests/soak",
}


def rotation(number):
    return rotating_steps(f"{number:040x}", ALWAYS)


def test_every_make_target_that_tests_is_a_step_or_is_assigned_to_changes():
    targets = re.findall(
        r"^(test[a-z-]*|lint|docs|interop|model|mutations|sim|differential|chaos|soak):",
        (ROOT / "Makefile").read_text(),
        re.M,
    )
    assert {step.target for step in STEPS} == set(targets) - set(BY_HAND)
    assert all(re.search(rf"^\|.*`make {target}", (ROOT / "CONTRIBUTING.md").read_text(), re.M) for target in BY_HAND)
    assert len({step.name for step in STEPS}) == len(STEPS)


@pytest.mark.long
def test_every_test_file_is_run_by_a_step():
    """Add a file that this test names to ``testpaths`` in pyproject.toml, or give it a step."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]
    recipes = re.findall(r"^\t.*(?:-m pytest|\(PYTEST\)) (?!.*FILES)(.*)", (ROOT / "Makefile").read_text(), re.M)
    variables = [variable.removeprefix("FILES=") for step in STEPS for variable in step.variables]
    paths = [
        ROOT / path for path in (*settings["testpaths"], *" ".join(recipes).split(), *variables, *BY_HAND.values())
    ]
    files = (file for file in (ROOT / "tests").rglob("test_*.py") if "node_modules" not in file.parts)
    assert [file for file in files if {file, *file.parents}.isdisjoint(paths)] == []


def test_every_rotating_step_comes_early_for_some_tree():
    early = {step.name for number in range(100) for step in rotation(number)[:20]}
    assert early == {step.name for step in rotation(0)} > {"test-long/1", "sim/directed/1", "interop/go_clients"}
    assert early.isdisjoint(step.name for step in ALWAYS)
    assert rotation(1) == rotation(1)


def test_each_tree_has_its_own_seeds():
    for step in select(STEPS, ["sim/*", "chaos/*"]):
        assert step.seeded("a" * 40).arguments != step.seeded("b" * 40).arguments


def test_the_version_picks_the_gates_seeds():
    changed = set(gate_steps("1.0.0")) - set(gate_steps("1.1.0"))
    assert {step.name for step in changed} == {"sim/combined", "chaos/kills", "chaos/zones-object", "soak/short"}


def test_the_gates_host_fault_runs_alone_with_its_real_bound():
    (step,) = select(gate_steps(), ["test-hosts/*"])
    assert step.lane is Lane.ALONE and not any("patience" in word for word in step.arguments)


def test_a_pattern_that_selects_nothing_is_refused():
    with pytest.raises(LookupError, match="No step matches 'interop/cobol"):
        select(STEPS, ["lint", "interop/cobol*"])


@pytest.mark.parametrize(
    ("status", "if_required", "if_rotating"),
    [
        (Status.PASSED, True, True),
        (Status.NOT_RUN, False, True),
        (Status.FAILED, False, False),
    ],
)
def test_a_run_passes_only_if_required_steps_passed_and_no_step_failed(status, if_required, if_rotating):
    results = {STEPS[0]: Result(status=Status.PASSED), STEPS[1]: Result(status=status)}
    assert (has_passed(results, STEPS[:2]), has_passed(results, STEPS[:1])) == (if_required, if_rotating)


def test_the_tree_hash_depends_on_the_files_and_not_on_the_history(tmp_path):
    origin, clone = tmp_path / "origin", tmp_path / "clone"
    git(tmp_path, "init", "--quiet", str(origin))
    (origin / "file").write_text("one")
    git(origin, "add", "file")
    author = ("-c", "user.name=Test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false")
    for message in ("first", "empty"):
        git(origin, *author, "commit", "--quiet", "--allow-empty", "--message", message)
    subprocess.run(["git", "clone", "--quiet", "--depth=1", origin.as_uri(), clone], check=True)
    committed = git(origin, "rev-parse", "HEAD~1^{tree}")
    assert working_tree(clone) == committed
    (clone / "new").write_text("not committed")
    assert working_tree(clone) != committed
    assert git(clone, "status", "--short") == "?? new"
