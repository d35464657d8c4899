"""The test suites as small steps, and the order in which continuous integration takes them for a tree.

A step is one call of ``make``, and its name begins with the target. The slow suites are found by their files, so a new
file is a new step.
"""

import functools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from fnmatch import fnmatchcase
from itertools import zip_longest
from random import Random

from tests.ci.tree import ROOT, first_seed

RELEASES = ("e163bbd", "3734e0ec", "a3b1765c", "64f3411d", "ecb4b499", "f05950d1", "87bd816f", "ced7c9f3")
"""The released commits, oldest first. ``.ci/run`` reads this line."""
SLOWDOWN = 2
"""A step takes up to this multiple of its expected duration on two 2 GHz cores."""

SEED = "{seed}"
"""Stands for the run's first seed in a step's arguments."""
_NEW_SEEDS = 32
"""Continuous integration always runs this many unscripted seeds."""
_DIRECTED_SEEDS = 220
"""One or two for each scenario and script."""
_DIRECTED_SEEDS_PER_STEP = 20
_SPARE_SEEDS = 50
"""The seeds that each process may search beyond the few that each mutation has of its own."""
_LONG_SHARES = 10
_FREQUENT = (
    "test-long/",
    "test-containers",
    "test-package/make_venv",
    "test-package/wheel",
    "test-hosts/one-fault",
    "test-kafka",
)
"""Every second rotating step is one of these."""
_HOST_PATIENCE = "--patience=4"
"""A CI machine's speed is unknown, so writes may wait longer than tests/hosts/faults.py allows."""
_LONG_CUT = "tests/hosts/test_gcs_guard.py::test_no_node_exits_after_a_long_cut_from_everything"
_LANGUAGE_TOOLS = {
    "java": ("java", "javac", "mvn"),
    "go": ("go",),
    "node": ("node", "npm"),
    "librdkafka": (),
    "mixed": ("go", "kcat"),
}
_SECONDS = {
    "lint": 60,
    "docs": 20,
    "test": 140,
    "test-long": 130,
    "test-long/others": 1300,
    "test-long/seeds": 400,
    "test-compiled": 120,
    "test-containers": 100,
    "mutations": 540,
    "model": 300,
    "sim": 80,
    "sim/combined": 240,
    "differential": 60,
    "chaos": 240,
    "chaos/kills": 120,
    "chaos/every-fault": 420,
    "chaos/zones-file": 300,
    "chaos/zones-object": 360,
    "soak": 690,
    "test-cluster": 45,
    "test-cluster/data_jobs": 230,
    "test-cluster/default_producers": 150,
    "test-cluster/failed_constructors": 120,
    "test-cluster/head_zone": 300,
    "test-cluster/hung_roles": 150,
    "test-cluster/lab": 220,
    "test-cluster/lost_head": 300,
    "test-cluster/new_settings": 150,
    "test-cluster/nodes": 240,
    "test-cluster/role_calls": 75,
    "test-cluster/scaling": 390,
    "test-cluster/schema_registry": 120,
    "test-cluster/sweep": 150,
    "test-cluster/tables": 150,
    "test-cluster/task_residue": 150,
    "test-cluster/independence": 180,
    "test-cluster/upgrade": 240,
    "test-hosts/one-fault": 160,
    "test-hosts/long-cut": 480,
    "test-emulators": 60,
    "test-kafka": 330,
    "test-mirror": 280,
    "test-nfs": 180,
    "test-released": 120,
    "test-package": 40,
    "test-package/make_venv": 60,
    "test-package/pip_compiles": 90,
    "test-package/wheel": 260,
    "test-package/cluster_file": 300,
    "test-package/compiled_modules": 240,
    "test-console": 45,
    "interop": 50,
    "interop/go_clients": 100,
    "interop/java_clients": 270,
    "interop/java_streams_backlog": 135,
    "interop/mixed_busy_gateway": 160,
    "interop/mixed_compacted": 70,
    "interop/mixed_moves": 170,
    "interop/node_clients": 100,
}
"""Approximate durations on two fast cores, by a step's name or its beginning. They decide whether a step still
fits into a run with a time limit."""


class Lane(Enum):
    """The steps of a lane run one after another. The lanes other than ALONE run concurrently."""

    ALONE = "alone"
    """Uses every core, and has tests with time-outs."""
    BACKGROUND = "background"
    """Only computes, so it runs at the lowest priority while a cluster waits."""
    CLUSTERS = "clusters"
    """Runs a real cluster, which often waits."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    name: str
    lane: Lane
    variables: tuple[str, ...] = ()
    """For make, other than ARGS."""
    arguments: tuple[str, ...] = ()
    """The words of ARGS."""
    tools: tuple[str, ...] = ()
    """Programs that must be on the PATH."""
    is_pytest: bool = True

    @property
    def target(self) -> str:
        return self.name.partition("/")[0]

    @property
    def needs_history(self) -> bool:
        return self.name.startswith(("test-released", "test-package/builds"))

    def seeded(self, digest: str) -> Step:
        """Return the step with the seeds that belong to a hash."""
        return replace(self, arguments=tuple(word.replace(SEED, str(first_seed(digest))) for word in self.arguments))

    @property
    def expected_s(self) -> int:
        return _SECONDS[max((name for name in _SECONDS if f"{self.name}/".startswith(f"{name}/")), key=len)]


def ci_steps() -> list[Step]:
    return [*_fast_steps(), *_computing_steps(), *_cluster_steps(), *_client_steps(), *_chaos_steps()]


def select(steps: Sequence[Step], patterns: Sequence[str]) -> list[Step]:
    """All steps if there is no pattern. Raises LookupError for a pattern that matches nothing."""
    for pattern in patterns:
        if not any(fnmatchcase(step.name, pattern) for step in steps):
            raise LookupError(f"No step matches '{pattern}': --list shows their names.")
    return [step for step in steps if any(fnmatchcase(step.name, pattern) for pattern in patterns or ["*"])]


def rotating_steps(tree: str, always: Sequence[Step]) -> list[Step]:
    """Return the steps that follow ``always`` for as long as there is time, in an order that the tree's hash picks."""
    rng, done = Random(tree), {step.name for step in always}
    arguments = (f"--turn={rng.randrange(10**6)}", _HOST_PATIENCE)
    steps = [step for step in ci_steps() if step.name not in done]
    steps.append(Step(name="test-hosts/one-fault", lane=Lane.CLUSTERS, arguments=arguments))
    steps.append(Step(name="test-hosts/long-cut", lane=Lane.CLUSTERS, arguments=(_LONG_CUT,)))
    rng.shuffle(steps)
    frequent = [step for step in steps if step.name.startswith(_FREQUENT)]
    pairs = zip_longest(frequent, (step for step in steps if step not in frequent))
    return [replace(step, lane=Lane.ALONE) for pair in pairs for step in pair if step]


def _fast_steps() -> Iterator[Step]:
    yield Step(name="lint", lane=Lane.ALONE, is_pytest=False)
    yield Step(name="docs", lane=Lane.ALONE, is_pytest=False)
    yield Step(name="test", lane=Lane.ALONE)
    for share in range(1, _LONG_SHARES + 1):
        yield Step(
            name=f"test-long/{share}", lane=Lane.ALONE, arguments=(f"--share={share}/{_LONG_SHARES}", "--whole-files")
        )
    yield Step(name="test-long/frozen", lane=Lane.ALONE, arguments=("tests/wire/test_frozen_releases.py",))
    yield Step(name="test-compiled", lane=Lane.ALONE, tools=("cc",))
    yield Step(name="test-released", lane=Lane.ALONE)
    tools = ("helm", "docker-compose", "weed", "wget", "promtool", "actionlint")
    yield Step(name="test-containers", lane=Lane.ALONE, tools=tools)


def _computing_steps() -> Iterator[Step]:
    yield simulation("new", "unscripted", 0, _NEW_SEEDS)
    yield Step(name="mutations", lane=Lane.BACKGROUND, arguments=(f"--spare-seeds={_SPARE_SEEDS}",))
    # The models get only the CPU time that the other lanes leave.
    yield Step(name="model", lane=Lane.BACKGROUND, arguments=("--timeout=3600",))
    for number, skip in enumerate(range(0, _DIRECTED_SEEDS, _DIRECTED_SEEDS_PER_STEP), 1):
        yield simulation(f"directed/{number}", "directed", skip, _DIRECTED_SEEDS_PER_STEP)


def simulation(name: str, scenario: str, skip: int, seeds: int) -> Step:
    arguments = (f"--scenario={scenario}", f"--first={SEED}", f"--skip={skip}", f"--seeds={seeds}")
    return Step(name=f"sim/{name}", lane=Lane.BACKGROUND, arguments=arguments, is_pytest=False)


def _chaos_steps() -> Iterator[Step]:
    faults = "kill-all-gateways,kill-leaders-and-controller,zombie-leaders"
    yield _chaos("kills", ("MINUTES=0",), "--wal=file", "--wal=object", "--rate=10", f"--faults={faults}")
    yield _chaos("every-fault", ("MINUTES=0",), "--rate=10", "--faults=all")
    yield _chaos("s3", ("STORE=moto", "MINUTES=0"), "--wal=object", "--rate=6", "--faults=kill-everything,stop-bucket")
    of_uploads = "kill-uploader,stop-uploader,stop-partner,stop-zone,kill-partner,kill-zone"
    for wal, faults in (("object", of_uploads), ("file", "kill-node")):
        chosen = f"--faults=kill-leader,kill-all-leaders,kill-head-zone,{faults}"
        arguments = ("--zones", "--java", f"--wal={wal}", chosen)
        yield replace(_chaos(f"zones-{wal}", ("MINUTES=2",), "--rate=6", *arguments), tools=_LANGUAGE_TOOLS["java"])


def _chaos(name: str, variables: tuple[str, ...], *arguments: str) -> Step:
    seeded = (*arguments, f"--seed={SEED}")
    return Step(name=f"chaos/{name}", lane=Lane.CLUSTERS, variables=variables, arguments=seeded, is_pytest=False)


def _cluster_steps() -> Iterator[Step]:
    for step in _step_per_file("test-cluster", "tests/cluster"):
        if step.name != "test-cluster/serve":  # make test has it
            yield step
    yield from _step_per_file("test-package", "tests/package")


def _client_steps() -> Iterator[Step]:
    seeds = ("--first=1", "--seeds=12")
    yield Step(name="differential/fixed", lane=Lane.CLUSTERS, arguments=seeds, tools=("java", "mvn"), is_pytest=False)
    tools = (*_LANGUAGE_TOOLS["java"], "unshare")
    yield Step(name="test-kafka/share", lane=Lane.ALONE, arguments=(f"--turn={SEED}",), tools=tools, is_pytest=False)
    yield Step(name="test-emulators", lane=Lane.CLUSTERS, tools=("go", "npm"))
    yield Step(name="test-console", lane=Lane.CLUSTERS, tools=("chromium",))
    for step in _step_per_file("interop", "tests/interop"):
        language = step.name.removeprefix("interop/").partition("_")[0]
        yield replace(step, arguments=(f"--languages={language}",), tools=_LANGUAGE_TOOLS[language])


@functools.cache
def _step_per_file(target: str, folder: str) -> tuple[Step, ...]:
    files = (file.relative_to(ROOT) for file in sorted((ROOT / folder).rglob("test_*.py")))
    return tuple(
        Step(name=f"{target}/{file.stem.removeprefix('test_')}", lane=Lane.CLUSTERS, variables=(f"FILES={file}",))
        for file in files
        if "node_modules" not in file.parts
    )
