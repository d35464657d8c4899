"""Adds up the counters and histograms in a node's metrics files, and merges the files of exited processes into one, so
that a scrape's cost does not grow with the node's age.

No total may ever decrease, because Prometheus would take that for a restart. A merge therefore works as follows:

1. It renames each exited process's ``counter_PID.db`` to ``counter_mergeN_PID.db``, where N numbers the merge. A new
   process with the same id then neither continues those counts nor loses its own file.
2. It commits by creating ``counter_mergeN_0.db``, which *supersedes* every other file of merge N or an earlier one.
3. It deletes the superseded files. Readers skip them, in case the merge was killed before this step.

A merge locks the folder against readers and other merges. Running processes take no lock, and all files keep
prometheus-client's format.
"""

import fcntl
import json
import math
import os
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from prometheus_client.core import Metric
from prometheus_client.multiprocess import MultiProcessCollector

from raylog.model.runtime.metric_table import DAMAGED, MetricTable, read_values

_KINDS: Final = ("counter", "histogram", "summary")
_NAME: Final = re.compile(rf"(?P<kind>{'|'.join(_KINDS)})_(merge(?P<merge>[0-9]+)_)?(?P<pid>[0-9]+)\.db")
_TOTAL: Final = 0
"""The process id in the name of a merge's result."""
_accumulate: Final[Callable[[dict[str, Metric], bool], Iterable[Metric]]] = MultiProcessCollector._accumulate_metrics


class _File(NamedTuple):
    name: str
    merge: int
    """The number of the merge that has taken or created the file, or 0 if it still belongs to its process."""
    pid: int


def total_metrics(folder: Path) -> Iterable[Metric]:
    """Return the counters and histograms of all processes, omitting the files that cannot be read."""
    metrics: dict[str, Metric] = {}
    with suppress(OSError), _locked(folder, fcntl.LOCK_SH):
        for kind, files in _files_by_kind(folder).items():
            addends: defaultdict[str, list[float]] = defaultdict(list)
            for file in _current(files):
                with suppress(OSError, *DAMAGED):
                    for key, value in read_values(folder / file.name).items():
                        addends[key].append(value)
            for key in sorted(addends):
                if series := _series(kind, key):
                    family, name, labels = series
                    metrics.setdefault(family.name, family).add_sample(name, labels, _exact_sum(addends[key]))  # type: ignore[arg-type]
    return _accumulate(metrics, True)


def merge_exited(folder: Path, is_running: Callable[[int], bool]) -> None:
    """Merge the files of exited processes. This blocks readers, for seconds if there are tens of thousands of files.

    Raises OSError, which leaves the totals intact.
    """
    with _locked(folder, fcntl.LOCK_EX):
        for kind, files in _files_by_kind(folder).items():
            number = 1 + max(file.merge for file in files)
            taken = [file for file in files if file.merge]
            for file in files:
                if not file.merge and not is_running(file.pid):
                    taken.append(_merge_file(kind, number, file.pid))
                    (folder / file.name).rename(folder / taken[-1].name)
            if all(file.pid == _TOTAL for file in taken) and len(taken) <= 1:
                continue
            sources = (folder / file.name for file in _current(taken))
            _write_total(kind, folder / _merge_file(kind, number, _TOTAL).name, sources)
            for file in taken:
                (folder / file.name).unlink(missing_ok=True)


def _write_total(kind: str, path: Path, sources: Iterable[Path]) -> None:
    totals: defaultdict[str, float] = defaultdict(float)
    for source in sources:
        with suppress(*DAMAGED):  # readers omit such a file too
            for key, value in read_values(source).items():
                totals[key] = _sum_rounded_up(totals[key], value)
    table = MetricTable()
    for key, value in totals.items():
        if _series(kind, key):
            table.position(key, value)
    draft = path.with_name("merge.new")
    draft.write_bytes(table.content)
    draft.replace(path)


def _series(kind: str, key: str) -> tuple[Metric, str, tuple[tuple[str, str], ...]] | None:
    """Return a key's family without samples, its series' name and its labels, or None if the key is damaged."""
    try:
        family, name, labels, description = json.loads(key)
        if kind == "histogram":
            float(labels.get("le", 0))  # the library parses a bucket's bound only when it adds up all files
        return Metric(family, description, kind), name, tuple(sorted(labels.items()))
    except ValueError, TypeError, AttributeError:
        return None


def _merge_file(kind: str, number: int, pid: int) -> _File:
    return _File(f"{kind}_merge{number}_{pid}.db", number, pid)


def _files_by_kind(folder: Path) -> dict[str, list[_File]]:
    files: defaultdict[str, list[_File]] = defaultdict(list)
    for name in os.listdir(folder):
        if found := _NAME.fullmatch(name):
            files[found["kind"]].append(_File(name, int(found["merge"] or 0), int(found["pid"])))
    return files


def _current(files: list[_File]) -> list[_File]:
    """Return the files that no merge has superseded."""
    last = max((file.merge for file in files if file.pid == _TOTAL), default=0)
    return [file for file in files if not 0 < file.merge <= last or (file.merge, file.pid) == (last, _TOTAL)]


def _exact_sum(values: list[float]) -> float:
    """Return a sum that does not depend on the order of the values, which a merge changes."""
    try:
        return math.fsum(values)
    except OverflowError, ValueError:  # not finite
        return sum(values)


def _sum_rounded_up(first: float, second: float) -> float:
    total = first + second
    return math.nextafter(total, math.inf) if total - first < second or total - second < first else total


@contextmanager
def _locked(folder: Path, mode: int) -> Iterator[None]:
    """Lock the folder itself, which needs neither free space nor write access."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, mode)
        yield
    finally:
        os.close(descriptor)
