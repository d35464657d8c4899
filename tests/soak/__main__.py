"""``make soak``: runs weeks of events through a real cluster, and fails if anything grows with its uptime."""

import argparse
import os
import shutil
import sys
import tempfile
import tomllib
from pathlib import Path
from random import Random, SystemRandom

from raylog.lab.history.journal import Journal
from raylog.lab.history.verdict import events_of
from raylog.lab.servers.server import interrupt_on_sigterm
from raylog.model.runtime.clock import SystemClock
from tests.chaos.checks import anomalies
from tests.ci.tree import ROOT
from tests.harness.offline import OFFLINE
from tests.released.sources import NoCommitError, extract_server
from tests.soak.cluster import SETTINGS
from tests.soak.samples import Event, read_samples
from tests.soak.verdict import failures, findings

_SAMPLES, _JOURNAL, _SOURCES = "samples.jsonl", "journal.jsonl", "sources"
_SHOWN = 40
_PROVIDER = Path("tests/soak/provider.py")


def main() -> int:
    """Return the exit status: 1 if the run fails, and 2 for invalid options."""
    parser = _parser()
    given = parser.parse_args()
    if given.judge:
        if not all((given.judge / name).is_file() for name in (_SAMPLES, _JOURNAL)):
            parser.error(f"{given.judge} lacks {_SAMPLES} or {_JOURNAL}: give the folder that a run has printed.")
        return _check(given.judge)
    if not given.inside:
        if given.folder and given.folder.exists():
            parser.error(f"{given.folder} exists: give the name of a new folder.")
        folder = (given.folder or Path(tempfile.mkdtemp(prefix="raylog-soak-"))).resolve()
        if given.commit:  # this may download a package, so it cannot wait for the namespaces
            try:
                _extract(given.commit, folder / _SOURCES)
            except NoCommitError as error:
                parser.error(str(error))
        folder.mkdir(parents=True, exist_ok=True)
        os.execv(sys.executable, [*OFFLINE, sys.executable, "-m", "tests.soak", *sys.argv[1:], f"--inside={folder}"])
    assert os.getppid() == 1, "only the new namespaces may be changed"
    folder = given.inside
    sources = folder / _SOURCES if given.commit else ROOT
    _soak(folder, sources, given.minutes, SystemRandom().randrange(1 << 30) if given.seed is None else given.seed)
    return _check(folder)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.soak", description=__doc__.partition(": ")[2])
    add = parser.add_argument
    add("--minutes", type=float, default=60.0, help="how long to take samples; all events need at least 5")
    add("--seed", type=int, help="determines the clients and the restarts; random by default")
    add("--commit", help="run the Raylog of this commit instead of the working tree")
    add("--folder", type=Path, help="a new folder for the run's files; a temporary one by default")
    add("--judge", type=Path, metavar="FOLDER", help="only check the samples and the journal of an earlier run")
    add("--inside", type=Path, help=argparse.SUPPRESS)
    return parser


def _extract(commit: str, sources: Path) -> None:
    extract_server(commit, sources)
    (sources / _PROVIDER).parent.mkdir(exist_ok=True)
    shutil.copy(ROOT / _PROVIDER, sources / _PROVIDER)
    settings = _without_newer_limits((ROOT / SETTINGS).read_text(), (sources / "docs/limits.md").read_text())
    (sources / SETTINGS).write_text(settings)


def _without_newer_limits(settings: str, limits_page: str) -> str:
    """Drop the limits that a commit's manual does not list, because its Raylog would refuse to start."""
    names = (name for group in tomllib.loads(settings)["limits"].values() for name in group)
    newer = {name for name in names if f"{name}`" not in limits_page}
    return "".join(line for line in settings.splitlines(keepends=True) if line.partition(" = ")[0] not in newer)


def _soak(folder: Path, sources: Path, minutes: float, seed: int) -> None:
    from tests.soak.run import run

    interrupt_on_sigterm()
    with Journal(folder / _JOURNAL, SystemClock()) as journal:

        def say(text: str) -> None:
            print(f"{journal.now():7.1f} s  {text}", flush=True)

        say(f"seed {seed}, files in {folder}")
        run(folder, sources, journal, folder / _SAMPLES, run_s=60 * minutes, rng=Random(seed), say=say)
        journal.write("checked")


def _check(folder: Path) -> int:
    samples, history = read_samples(folder / _SAMPLES), list(events_of(folder / _JOURNAL))
    print(f"\n{'measure':<22}{'of':<34}{'first':>10}{'last':>10}{'per hour':>12}")
    for each in findings(samples):
        figures = f"{each.trend.levels[0]:>10,.0f}{each.trend.levels[-1]:>10,.0f}{each.trend.per_hour:>+12,.0f}"
        print(f"{each.measure:<22}{each.subject:<34}{figures}{'  keeps growing' * each.is_growing}")
    print()
    for event in Event if samples else ():
        print(f"{samples[-1].events.get(event, 0):>8,} {event}")
    is_finished = any(entry["event"] == "checked" for entry in history)
    found = [*failures(samples), *(anomalies(history) if is_finished else ["not tested: the run did not finish"])]
    print("", *found[:_SHOWN], sep="\n")
    if len(found) > _SHOWN:
        print(f"… and {len(found) - _SHOWN} more")
    print(f"{'Failed' if found else 'Passed'}. The samples, the journal and the nodes' logs are in {folder}.")
    return int(bool(found))


if __name__ == "__main__":
    sys.exit(main())
