"""``make test-kafka``: run Apache Kafka's own integration tests against Raylog.

docs/compatibility.md describes the method. ``java/`` is the adapter inside the tests' JVM, and ``host`` runs Raylog.
"""

import argparse
import math
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from tests.kafka_suite import build, report
from tests.kafka_suite.lists import (
    CLASSES_FILE,
    REASONS_FILE,
    SuiteClass,
    class_of,
    format_classes,
    module_of,
    parse_classes,
    parse_reasons,
)
from tests.kafka_suite.pool import Job, Pool
from tests.kafka_suite.results import Plan, RunFolder, Status
from tests.kafka_suite.selection import matching, select, share_of
from tests.kafka_suite.verdict import Verdict, judge
from tests.kafka_suite.worker import ISOLATED

_JOBS_PER_CPU = 4
"""Most tests wait for most of their time."""
_TURNS = 12
_OBJECT_WAL_MODULES = ("clients", "Streams")


def main(arguments: Sequence[str]) -> int:
    """Return 1 if the results differ from the lists, and 130 if the run was interrupted."""
    parser = _parser()
    options = parser.parse_args(arguments)
    classes = parse_classes(CLASSES_FILE.read_text())
    try:
        folder = _open_folder(options, classes)
        if not options.judge:
            _run(folder, classes, options)
        verdict = _judge(folder, classes)
    except (OSError, LookupError, ValueError, re.error, subprocess.SubprocessError) as error:
        parser.error(str(error))
    except KeyboardInterrupt:
        print("Interrupted: --resume=FOLDER continues the run.")
        return 130
    print(report.summary(verdict), flush=True)
    if options.write and not verdict.problems:
        _write(folder, classes, verdict)
    return int(bool(verdict.problems))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.kafka_suite", description="Run Apache Kafka's own tests.")
    add = parser.add_mutually_exclusive_group().add_argument
    add("--only", metavar="REGEX", help="run the methods whose names match, as in 'clients.*testSeek'")
    add("--tests", type=Path, metavar="FILE", help="run the tests and classes that the file names, one on each line")
    add("--share", type=_share, metavar="K/N", help="run one of N shares of similar duration")
    add("--turn", type=int, help=f"run the one of {_TURNS} shares that this number picks")
    add("--resume", type=Path, metavar="FOLDER", help="continue an interrupted run")
    add("--judge", type=Path, metavar="FOLDER", help="only compare an earlier run's results with the lists")
    add = parser.add_argument
    jobs = _JOBS_PER_CPU * (os.cpu_count() or 1)
    add("--jobs", type=int, default=jobs, help="the number of JVMs, each of about 1 GB (default: %(default)s)")
    add("--out", type=Path, metavar="FOLDER", help="a new folder for results and logs (default: in .cache/kafka-suite)")
    add(
        "--object-wal",
        action="store_true",
        help="use an object WAL in three zones, for the clients' and Streams' tests",
    )
    add("--on-kafka", action="store_true", help="the control: use Kafka's own brokers, on which every test must pass")
    add("--keep-going", action="store_true", help="log a failed comparison as MISMATCH, and continue the test")
    add("--no-retry", action="store_true", help="do not give a failed test a second attempt")
    add("--write", action="store_true", help="after a complete, successful run, update the manual and the durations")
    return parser


def _share(text: str) -> tuple[int, int]:
    number, shares = map(int, text.split("/"))
    if not 1 <= number <= shares:
        raise argparse.ArgumentTypeError("K must be between 1 and N.")
    return number, shares


def _open_folder(options: argparse.Namespace, classes: Sequence[SuiteClass]) -> RunFolder:
    if options.jobs < 1:
        raise ValueError("--jobs must be positive.")
    earlier = options.resume or options.judge
    folder = RunFolder(earlier or options.out or build.CACHE / "runs" / f"{time.strftime('%F-%H%M%S')}-{os.getpid()}")
    if not options.judge:
        _check_tools()
    plan = folder.plan() if earlier else _plan(options, classes)
    parse_reasons(REASONS_FILE.read_text(), plan.wal)  # a mistake must not wait for the end of the run
    is_complete = plan.selection == dict.fromkeys(each.name for each in _for_wal(classes, plan.wal))
    if options.write and (plan.on_kafka or not is_complete):
        raise ValueError("--write needs a complete run against Raylog.")
    if not earlier:
        folder.create(plan)
    print(f"Results and logs: {folder.path}", flush=True)
    return folder


def _check_tools() -> None:
    if not all(map(shutil.which, ("java", "javac", "mvn", "unshare"))):
        raise OSError("Kafka's tests need Linux, JDK 25 and Maven: install them first.")
    if subprocess.run([*ISOLATED, "true"], check=False).returncode:
        raise OSError("Kafka's tests need a network namespace: install iproute2, and allow user namespaces.")


def _for_wal(classes: Sequence[SuiteClass], wal: str) -> list[SuiteClass]:
    return [each for each in classes if wal == "file" or module_of(each.name) in _OBJECT_WAL_MODULES]


def _plan(options: argparse.Namespace, classes: Sequence[SuiteClass]) -> Plan:
    wal = "object" if options.object_wal else "file"
    eligible = _for_wal(classes, wal)
    share = options.share if options.turn is None else (options.turn % _TURNS + 1, _TURNS)
    if options.only is not None:
        methods = build.method_names(classes)
        names = matching(methods, filter(re.compile(options.only).search, methods))
    elif share:
        methods = build.method_names(classes)
        names = matching(methods, share_of(eligible, methods, *share))
    else:
        names = options.tests.read_text().split() if options.tests else [each.name for each in eligible]
    if not names:
        raise LookupError("No test is selected: classes.txt lists the classes.")
    return Plan(selection=select(names, classes), wal=wal, on_kafka=options.on_kafka, keeps_going=options.keep_going)


def _run(folder: RunFolder, classes: Sequence[SuiteClass], options: argparse.Namespace) -> None:
    """Run what the folder lacks, and then retry the unexpected failures with half as many workers."""
    plan, results = folder.plan(), folder.results()
    pool = Pool(folder, build.classpath(on_kafka=plan.on_kafka))
    finished = {result.name for result in results if result.status is Status.FINISHED}
    jobs = [
        Job(
            each,
            plan.selection[each.name],
            frozenset(done.name for done in results if class_of(done.name) == each.name),
        )
        for each in classes
        if each.name in plan.selection and each.name not in finished
    ]
    pool.run(jobs, options.jobs)
    if not options.no_retry and (retries := select(_judge(folder, classes).retries, classes)):
        print("Retrying the unexpected failures.", flush=True)
        jobs = [Job(each, retries[each.name] or plan.selection[each.name]) for each in classes if each.name in retries]
        pool.run(jobs, max(1, options.jobs // 2))


def _judge(folder: RunFolder, classes: Sequence[SuiteClass]) -> Verdict:
    plan = folder.plan()
    reasons = {} if plan.on_kafka else parse_reasons(REASONS_FILE.read_text(), plan.wal)
    return judge(plan, folder.results(), classes, reasons)


def _write(folder: RunFolder, classes: Sequence[SuiteClass], verdict: Verdict) -> None:
    wal = folder.plan().wal
    report.PAGE.write_text(report.with_table(report.PAGE.read_text("utf-8"), wal, verdict), "utf-8")
    if wal == "file":
        # A later result of a class is that of a retry.
        seconds = {each.name: each.seconds for each in reversed(folder.results()) if each.status is Status.FINISHED}
        CLASSES_FILE.write_text(
            format_classes(replace(each, expected_s=math.ceil(seconds[each.name])) for each in classes)
        )


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    sys.exit(main(sys.argv[1:]))
