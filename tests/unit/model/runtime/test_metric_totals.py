"""Merging the metrics files of exited processes bounds their number, and never lowers a total or counts twice."""

import errno
import fcntl
import itertools
import math
import os
import random
import threading
from contextlib import suppress
from pathlib import Path
from unittest.mock import patch

import pytest
from prometheus_client import CollectorRegistry, Counter, Histogram, values
from prometheus_client.multiprocess import MultiProcessCollector

from raylog.model.runtime import metric_totals
from raylog.model.runtime.metric_files import MetricFiles, merged_metrics
from raylog.model.runtime.metric_totals import merge_exited

RUNNING = 1


def record(value_class, amount=1.0, description="Runs."):
    with patch.object(values, "ValueClass", value_class):
        Counter("runs", description, ["kind"], registry=CollectorRegistry()).labels("a").inc(amount)
        Histogram("waits", "Waits.", buckets=[1, 2], registry=CollectorRegistry()).observe(amount)


def run_process(folder, pid, amount=1.0, description="Runs."):
    record(files := MetricFiles(folder, pid), amount, description)
    files.save()
    return files


def samples(families):
    return {(one.name, *one.labels.values()): one.value for each in families for one in each.samples}


def shown(folder):
    return samples(merged_metrics(folder))


def merge(folder):
    merge_exited(folder, lambda pid: pid == RUNNING)


def test_exited_processes_leave_one_file_of_each_kind_in_the_librarys_format(tmp_path):
    running = run_process(tmp_path, RUNNING)
    for turn in range(3):
        for pid in (2, 3):  # the ids are used again
            run_process(tmp_path, pid, amount=pid, description=f"The text of release {turn}.")
        before = shown(tmp_path)
        merge(tmp_path)
        assert shown(tmp_path) == before == samples(MultiProcessCollector(None, str(tmp_path)).collect())
        assert len(os.listdir(tmp_path)) == 4
    record(running)
    running.save()
    assert shown(tmp_path)["runs_total", "a"] == 17
    assert [shown(tmp_path)["waits_bucket", bound] for bound in ("1.0", "2.0", "+Inf")] == [2, 5, 8]
    names = os.listdir(tmp_path)
    merge(tmp_path)
    assert os.listdir(tmp_path) == names


def test_a_mapped_file_that_an_earlier_release_has_left_is_merged(tmp_path, monkeypatch):
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", str(tmp_path))
    record(values.MultiProcessValue(lambda: 2), 10)
    values.close_all_multiprocess_files()
    merge(tmp_path)
    assert shown(tmp_path)["runs_total", "a"] == 10
    assert not (tmp_path / "counter_2.db").exists()


class Killed(BaseException):
    pass


def merge_until(folder, step, error):
    """Merge, but raise ``error`` instead of the given change to the folder. Return whether the merge has finished."""
    steps = itertools.count()

    def failing(change):
        def call(path, *args, **options):
            if next(steps) == step:
                if change is write_bytes:
                    change(path, args[0][:20])
                raise error
            return change(path, *args, **options)

        return call

    write_bytes = Path.write_bytes
    changes = {name: failing(getattr(Path, name)) for name in ("rename", "write_bytes", "replace", "unlink")}
    with patch.multiple(Path, **changes), suppress(type(error)):
        merge(folder)
        return True
    return False


@pytest.mark.parametrize("error", [Killed(), OSError(errno.ENOSPC, "No space left on device")])
def test_a_merge_can_end_at_any_step(tmp_path, error):
    for step in itertools.count():
        folder = tmp_path / str(step)
        run_process(folder, 2)
        merge(folder)
        is_finished = True
        for processes in (3, 5):  # the second merge meets the remains of the first, and the same process ids
            for pid in (2, 3):
                run_process(folder, pid)
            is_finished &= merge_until(folder, step, error)
            assert shown(folder)["runs_total", "a"] == shown(folder)["waits_count",] == processes
        merge(folder)
        assert shown(folder)["runs_total", "a"] == shown(folder)["waits_count",] == 5
        assert len(os.listdir(folder)) == 2
        if is_finished:
            break
    assert step > 10


def test_a_scrape_that_a_merge_interrupts_sees_every_count_once(tmp_path):
    for pid in (2, 3):
        run_process(tmp_path, pid)
    merging, read_values = threading.Thread(target=merge, args=[tmp_path]), metric_totals.read_values
    is_held_up, flock = threading.Event(), fcntl.flock

    def lock(descriptor, mode):
        try:
            flock(descriptor, mode | fcntl.LOCK_NB)
        except BlockingIOError:
            is_held_up.set()
            flock(descriptor, mode)

    def read_late(path):
        if merging.ident is None:
            merging.start()
            while merging.is_alive() and not is_held_up.wait(0.01):
                pass
        return read_values(path)

    with patch.object(metric_totals, "read_values", read_late), patch("fcntl.flock", lock):
        assert shown(tmp_path)["runs_total", "a"] == 2
        merging.join()
    assert shown(tmp_path)["runs_total", "a"] == 2
    assert len(os.listdir(tmp_path)) == 2


def test_rounding_never_lowers_a_total(tmp_path):
    rng, amounts = random.Random(1), []
    for pid in range(RUNNING, 40):
        amounts.append(rng.random() * 10 ** rng.randrange(6))
        run_process(tmp_path, pid, amounts[-1])
        if pid % 3 == 0:
            before = shown(tmp_path)
            merge(tmp_path)
            after = shown(tmp_path)
            assert all(after[series] >= value for series, value in before.items())
    assert shown(tmp_path)["runs_total", "a"] == pytest.approx(math.fsum(amounts), rel=1e-14)


def test_damaged_files_and_infinite_values_stop_no_merge(tmp_path):
    for pid, amount in enumerate((1e308, 1e308, math.inf), start=2):
        run_process(tmp_path, pid, amount)
    (tmp_path / "counter_8.db").touch()
    (tmp_path / "counter_9.db").write_bytes((tmp_path / "counter_2.db").read_bytes()[:30])
    before = shown(tmp_path)
    merge(tmp_path)
    assert shown(tmp_path) == before
    assert (before["runs_total", "a"], before["waits_count",]) == (math.inf, 3)
    assert len(os.listdir(tmp_path)) == 2


def test_a_file_that_cannot_be_opened_for_now_is_not_dropped(tmp_path):
    run_process(tmp_path, 2)
    too_many = OSError(errno.EMFILE, "Too many open files")
    with patch.object(metric_totals, "read_values", side_effect=too_many), pytest.raises(OSError, match="Too many"):
        merge(tmp_path)
    merge(tmp_path)
    assert shown(tmp_path)["runs_total", "a"] == 1


@pytest.mark.parametrize("damaged", [b'"le": "2.x"', b'"le": "2.0\0'])
@pytest.mark.parametrize("is_id_reused", [False, True])
def test_a_damaged_key_costs_only_its_own_series(tmp_path, damaged, is_id_reused):
    run_process(tmp_path, 2)
    run_process(tmp_path, 3)
    file = tmp_path / "histogram_2.db"
    assert b'"le": "2.0"' in file.read_bytes()
    file.write_bytes(file.read_bytes().replace(b'"le": "2.0"', damaged))
    assert shown(tmp_path)["waits_count",] == 2
    if is_id_reused:
        run_process(tmp_path, 2)
    before = shown(tmp_path)
    assert before["waits_count",] == 2 + is_id_reused
    merge(tmp_path)
    assert shown(tmp_path) == before == samples(MultiProcessCollector(None, str(tmp_path)).collect())
