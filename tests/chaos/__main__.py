"""``python -m tests.chaos`` and ``make chaos``: kill parts of a real cluster under load while its partitions move, and
compare what the clients were told with the log."""

import argparse
import logging
import sys
import tempfile
from pathlib import Path
from random import SystemRandom

from rich.console import Console

from raylog.lab.history.journal import Journal
from raylog.lab.history.verdict import events_of
from raylog.lab.servers.server import interrupt_on_sigterm
from raylog.model.runtime.clock import SystemClock
from tests.chaos.checks import anomalies
from tests.chaos.faults import UnknownFaultError
from tests.chaos.report import tables
from tests.chaos.run import SERVERS, WALS, Options, run
from tests.harness.programs import NoProgramError

_SHOWN = 20


def main() -> int:
    """Return the exit status: 1 for an anomaly, 2 for invalid options, and 3 for a missing tool."""
    parser = _parser()
    given = parser.parse_args()
    if given.judge:
        return _check(given.judge)
    folder = (given.folder or Path(tempfile.mkdtemp(prefix=f"raylog-chaos-{given.store}-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    interrupt_on_sigterm()
    logging.basicConfig(filename=folder / "aiokafka.log")  # it logs every failed request
    options = Options(
        store=given.store,
        minutes=given.minutes,
        seed=SystemRandom().randrange(1 << 30) if given.seed is None else given.seed,
        per_second=given.rate,
        folder=folder,
        wals=list(dict.fromkeys(given.wal or WALS)),
        faults=given.faults.split(",") if given.faults else (),
        has_zones=given.zones,
        has_java=given.java,
    )
    with Journal(folder / "journal.jsonl", SystemClock()) as journal:

        def say(text: str) -> None:
            print(f"{journal.now():7.1f} s  {text}", flush=True)

        say(f"seed {options.seed}, store {options.store}, journal {journal.path}")
        try:
            run(options, journal, say)
        except UnknownFaultError as error:
            parser.error(str(error))
        except NoProgramError as error:
            print(error, file=sys.stderr)
            return 3
    return _check(journal.path)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.chaos", description="Kill parts of a real cluster under load, and check the history."
    )
    add = parser.add_argument
    add("--store", choices=("folder", *SERVERS), default="folder", help="the object store")
    add("--zones", action="store_true", help="run Ray nodes in three zones, instead of 'raylog serve'")
    add("--wal", choices=WALS, action="append", help="test only this WAL class; repeatable")
    add("--java", action="store_true", help="add Java producers; needs a JDK and Maven")
    add(
        "--faults",
        metavar="NAMES",
        help="inject only these faults, and each at least once: 'all', or a list such as kill-leader,stop-gateway",
    )
    add("--minutes", type=float, default=5.0, help="how long to keep starting new phases of faults")
    add("--seed", type=int, help="determines the faults and the load; random by default")
    add("--rate", type=float, default=25.0, help="records per second of each producer; lower it on a slow machine")
    add("--folder", type=Path, help="receives the run's files; a new temporary folder by default")
    add("--judge", type=Path, metavar="JOURNAL", help="only check the journal of an earlier run")
    return parser


def _check(path: Path) -> int:
    events = list(events_of(path))
    found = anomalies(events)
    Console().print(tables(events, found))
    for anomaly in found[:_SHOWN]:
        print(anomaly)
    if len(found) > _SHOWN:
        print(f"… and {len(found) - _SHOWN} more")
    print(f"Journal: {path}")
    return int(bool(found))


if __name__ == "__main__":
    sys.exit(main())
