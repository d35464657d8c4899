"""Compaction tasks: errors travel as values, only the job's own thread is nice, and memory limits how many run."""

import asyncio
import os
import threading
from concurrent.futures import Future
from types import SimpleNamespace
from typing import Any

import pytest
from ray.exceptions import RayTaskError, WorkerCrashedError

from raylog.actors import compaction
from raylog.leader.maintenance.compactor import CompactionJob
from raylog.model.config import ClusterConfig
from raylog.model.errors import CorruptError, RetryError
from raylog.model.ids import LeaderId, LogEpoch
from raylog.model.limits.units import MIB
from raylog.model.runtime import system
from raylog.partition.compaction import CompactionPlan
from raylog.storage.slot_events import Swap
from raylog.version import RELEASE

JOB = CompactionJob(number=5, epoch=LogEpoch(1), writer_id=bytes(16), plan=CompactionPlan(level=1, pieces=()))


def run(monkeypatch: pytest.MonkeyPatch, work: Any) -> Any:
    monkeypatch.setattr(compaction, "_compact", work)
    return compaction.compact_in_task(RELEASE, ClusterConfig(), LeaderId(1), JOB)


def test_a_job_runs_with_less_priority_than_its_process(monkeypatch):
    before = os.getpriority(os.PRIO_PROCESS, 0)
    seen: list[int] = []

    async def work(*_: Any) -> Swap:
        thread = threading.Thread(target=lambda: seen.append(os.getpriority(os.PRIO_PROCESS, 0)))
        thread.start()
        thread.join()
        return Swap(segment=5, parts=())

    assert run(monkeypatch, work).unwrap() == Swap(segment=5, parts=())
    assert seen == [min(19, before + 10)]
    assert os.getpriority(os.PRIO_PROCESS, 0) == before


@pytest.mark.long
def test_an_error_is_a_value_and_a_bug_is_raised(monkeypatch):
    async def corrupt(*_: Any) -> Swap:
        raise CorruptError("A batch is broken.")

    with pytest.raises(CorruptError, match=r"A batch is broken\."):
        run(monkeypatch, corrupt).unwrap()

    async def bug(*_: Any) -> Swap:
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        run(monkeypatch, bug)


@pytest.mark.parametrize(("available_mib", "expected"), [(100, 1), (1200, 2), (8000, 4)])
async def test_tasks_run_concurrently_only_as_far_as_memory_allows(monkeypatch, available_mib, expected):
    running = most = 0

    async def lost_task(_compactor, _job):
        nonlocal running, most
        running += 1
        most = max(most, running)
        await asyncio.sleep(0)
        running -= 1
        raise RetryError("The task was lost.")

    monkeypatch.setattr(compaction.RayCompactor, "_in_task", lost_task)
    monkeypatch.setattr(system, "available_memory_bytes", lambda: available_mib * MIB)
    compactor = compaction.RayCompactor(ClusterConfig(), LeaderId(1))
    job = SimpleNamespace(plan=SimpleNamespace(size_bytes=128 * MIB))
    results = await asyncio.gather(*(compactor.compact(job) for _ in range(4)), return_exceptions=True)
    assert all(isinstance(result, RetryError) for result in results)
    assert most == expected


@pytest.mark.parametrize(
    ("failure", "expected"),
    [
        (RayTaskError("job", "", OverflowError()).as_instanceof_cause(), OverflowError),
        (WorkerCrashedError(), RetryError),
    ],
    ids=["bug", "lost"],
)
async def test_a_bug_in_a_task_is_not_mistaken_for_a_lost_worker(monkeypatch, failure, expected):
    result = Future()
    result.set_exception(failure)
    monkeypatch.setattr(compaction, "submit_task", lambda *_, **__: SimpleNamespace(future=lambda: result))
    monkeypatch.setattr(compaction.ray, "get_runtime_context", lambda: SimpleNamespace(get_node_id=lambda: "ab" * 28))
    with pytest.raises(expected):
        await compaction.RayCompactor(ClusterConfig(), LeaderId(1)).compact(JOB)


def test_available_memory_is_within_a_containers_limit_and_includes_its_page_cache(tmp_path):
    assert system.available_memory_bytes(tmp_path) > MIB
    (tmp_path / "memory.current").write_text("7000\n")
    (tmp_path / "memory.stat").write_text("anon 6700\nactive_file 100\ninactive_file 200\n")
    (tmp_path / "memory.max").write_text("max\n")
    assert system.available_memory_bytes(tmp_path) > MIB
    (tmp_path / "memory.max").write_text("8000\n")
    assert system.available_memory_bytes(tmp_path) == 1300
