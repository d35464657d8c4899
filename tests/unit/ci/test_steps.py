"""The steps cover every test, and the tree's hash alone selects the steps for continuous integration."""

import re
import subprocess
import sys
import tomllib

import pytest

from tests.ci.__main__ import has_passed, select
from tests.ci.inputs import TARGETS_BY_FOLDER, input_hashes
from tests.ci.runner import Result, Status
from tests.ci.steps import RELEASES, ROOT, release_steps, rotating_steps, supported_pythons
from tests.ci.tree import git, working_tree

STEPS = release_steps()
NAMED_IN_CI = re.findall(r'^always="(.+)"', (ROOT / ".ci/run").read_text(), re.M)[0].split()
ALWAYS = select(STEPS, [*NAMED_IN_CI, "test-conda", f"test-cluster/upgrade/{RELEASES[-1]}"])

SAMPLE = ("test", "test-cluster/tutorial", "mutations", "sim/new", "chaos/kills", "test-kubernetes")


def rotation(number):
    return rotating_steps(f"{number:040x}", ALWAYS)


def test_every_make_target_that_tests_is_a_step():
    targets = re.findall(
        r"^(test[a-z-]*|lint|docs|interop|model|mutations|sim|differential|chaos):",
        (ROOT / "Makefile").read_text(),
        re.M,
    )
    assert {step.target for step in STEPS} == set(targets)
    assert len({step.name for step in STEPS}) == len(STEPS)


@pytest.mark.long
def test_every_test_file_is_run_by_a_step():
    """Add a file that this test names to ``testpaths`` in pyproject.toml, or give it a step."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]
    recipes = re.findall(r"^\t.*(?:-m pytest|\(PYTEST\)) (?!.*FILES)(.*)", (ROOT / "Makefile").read_text(), re.M)
    variables = [variable.removeprefix("FILES=") for step in STEPS for variable in step.variables]
    paths = [ROOT / path for path in (*settings["testpaths"], *" ".join(recipes).split(), *variables)]
    files = (file for file in (ROOT / "tests").rglob("test_*.py") if "node_modules" not in file.parts)
    assert [file for file in files if {file, *file.parents}.isdisjoint(paths)] == []


def test_every_release_and_every_python_has_a_step():
    assert [step.arguments[-1] for step in select(STEPS, ["test-cluster/upgrade/*"])] == list(RELEASES)
    *older, newest = supported_pythons()
    named = {step.name.removeprefix("test-conda/") for step in select(STEPS, ["test-conda/*"])}
    assert {*named, "{}.{}".format(*sys.version_info), newest} == {*older, newest}


def test_every_rotating_step_comes_early_for_some_tree():
    early = {step.name for number in range(100) for step in rotation(number)[:20]}
    assert early == {step.name for step in rotation(0)} > {"test-long/1", "sim/directed/1", "interop/go_clients"}
    assert early.isdisjoint(step.name for step in ALWAYS)
    assert rotation(1) == rotation(1)


def test_each_tree_has_its_own_seeds():
    for step in select(STEPS, ["sim/*", "chaos/*"]):
        assert step.seeded("a" * 40).arguments != step.seeded("b" * 40).arguments


@pytest.mark.parametrize(
    ("edited", "repeated"),
    [
        ("CHANGELOG.md", {"test"}),
        ("bench/results/traffic.csv", {"test"}),
        ("docs/getting-started/tutorial.md", {"test", "test-cluster/tutorial"}),
        ("tests/cluster/test_tutorial.py", {"test", "test-cluster/tutorial"}),
        ("tests/sim/detection/seeds.json", {"test", "mutations"}),
        ("tests/sim/network.py", {"test", "mutations", "sim/new"}),
        ("tests/interop/builds.py", {"test", "chaos/kills"}),
        ("deploy/helm/raylog/values.yaml", {"test", "test-kubernetes"}),
        ("tests/wire/test_imported.py", set(SAMPLE)),
        ("gateway/gateway.py", set(SAMPLE)),
        ("constraints.txt", set(SAMPLE)),
    ],
)
def test_an_edit_discards_only_the_results_that_depend_on_it(tmp_path, edited, repeated):
    files = {"tests/helper.py": "from tests.wire import test_imported", edited: "before"}
    for path, text in files.items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(text)
    steps = select(STEPS, SAMPLE)
    before, after = (input_hashes(tmp_path, tree, steps) for tree in (files, files | {edited: "after"}))
    assert {name for name in before if before[name] != after[name]} == repeated


@pytest.mark.parametrize("folder", TARGETS_BY_FOLDER)
def test_a_suites_code_is_an_input_of_every_target_that_imports_it(folder):
    pattern = rf"^ *(from|import) {folder.rstrip('/').replace('/', '[.]')}[ .]"
    # Only the steps that read the whole tree run these.
    exempt = ("unit", "deploy", "ci", "sim/test_floods.py", "wire/test_failing_alone.py")
    command = ["git", "grep", "-lE", pattern, "--", "*.py", *(f":!tests/{path}" for path in exempt)]
    for path in subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False).stdout.split():
        owners = [targets for other, targets in TARGETS_BY_FOLDER.items() if path.startswith(other)]
        assert owners and owners[0] <= TARGETS_BY_FOLDER[folder], path


def test_a_pattern_that_selects_nothing_is_refused():
    with pytest.raises(LookupError, match="No step matches 'interop/cobol"):
        select(STEPS, ["lint", "interop/cobol*"])


@pytest.mark.parametrize(
    ("status", "if_required", "if_rotating"),
    [
        (Status.PASSED, True, True),
        (Status.NOT_RUN, False, True),
        (Status.FAILED, False, False),
        (Status.FLAKY, False, False),
    ],
)
def test_a_run_passes_only_if_required_steps_passed_and_no_step_failed_or_was_flaky(status, if_required, if_rotating):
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
