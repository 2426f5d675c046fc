"""The real child process: it yields the processor, and its death is an error of one task."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
from pathlib import Path

import pytest
import uvloop

from streamkeep_broker.log.background import heavy_process
from streamkeep_broker.log.background.heavy_process import NICENESS, HeavyProcess
from streamkeep_broker.log.background.heavy_work import WorkEndedError
from streamkeep_broker.log.background.tasks import CLEAN, INDEX, LOCK, SCRUB
from streamkeep_broker.log.compaction.cleaning import CleaningTask
from streamkeep_common.seams.real.disk import RealDisk


@pytest.mark.process
async def test_the_child_is_niced_within_the_brokers_session_and_may_be_killed(tmp_path: Path) -> None:
    work = HeavyProcess(rate_bytes=-1)
    results = work.do({"kind": SCRUB, "task": {"directory": str(tmp_path), "segments": []}})
    assert await anext(results) == {"bytes": 0}
    (child,) = work._processes
    assert os.getpriority(os.PRIO_PROCESS, child.pid) == min(os.nice(0) + NICENESS, 19)
    assert os.getsid(child.pid) == os.getsid(0), "a nice value counts only within a session"
    assert os.getpgid(child.pid) != os.getpgid(0), "Ctrl-C is for the broker"
    child.kill()
    with pytest.raises(WorkEndedError):
        await anext(results)


@pytest.mark.process
def test_a_task_runs_to_its_end_on_the_event_loop_that_brokers_use(tmp_path: Path) -> None:
    async def scrub() -> list[object]:
        task = {"kind": SCRUB, "task": {"directory": str(tmp_path), "segments": []}}
        return [result async for result in HeavyProcess(rate_bytes=-1).do(task)]

    assert uvloop.run(scrub()) == [{"bytes": 0}]


@pytest.mark.process
async def test_the_child_compacts_only_in_the_directory_that_the_broker_has_locked(tmp_path: Path) -> None:
    data, log = tmp_path / "data", tmp_path / "data" / "log"
    log.mkdir(parents=True)
    for path in (data / "lock", log / f"{0:020}.log"):
        path.touch()
    limits = {"map_bytes": 1 << 20, "interval_bytes": 4096, "delete_retention_ms": 0, "drop_below": 0}
    task = CleaningTask(
        directory=str(log), groups=[[(0, 1, 0)]], cleaned_end=-1, now_ms=0, live_producers=[], **limits
    )
    lock = [str(data / "lock"), *RealDisk().file_id(data / "lock")]
    data.rename(tmp_path / "moved")
    shutil.copytree(tmp_path / "moved", data)
    with pytest.raises(OSError, match="mounted over"):
        await anext(HeavyProcess(rate_bytes=-1).do({"kind": CLEAN, "task": task.as_fields(), LOCK: lock}))
    assert len(list(log.iterdir())) == 1


@pytest.fixture
async def work():
    work = HeavyProcess(rate_bytes=-1)
    yield work
    children = list(work._processes)
    await work.close()
    assert [await each.wait() for each in children] == [-signal.SIGKILL] * len(children)


async def upload(work, folder, segments=()):
    """Prepare an upload, and return the process that did it."""
    fields = {"from_offset": 0, "open_transactions": [], "object_bytes": 1, "block_bytes": 1}
    task = {"kind": INDEX, "task": {"directory": str(folder), "segments": segments, **fields}}
    assert [result async for result in work.do(task)] == []
    (child,) = work._processes
    return child


@pytest.mark.process
async def test_only_uploads_share_a_process_which_ends_when_they_stop(work, tmp_path, monkeypatch):
    monkeypatch.setattr(heavy_process, "KEPT_S", 600)
    monkeypatch.setattr(heavy_process, "ANSWER_S", 600)
    child = await upload(work, tmp_path)
    async for _ in work.do({"kind": SCRUB, "task": {"directory": str(tmp_path), "segments": []}}):
        assert len(work._processes) == 2
    monkeypatch.setattr(heavy_process, "KEPT_S", 0)
    assert await upload(work, tmp_path) is child
    assert await child.wait() == -signal.SIGKILL


@pytest.mark.process
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_kept_process_that_is_dead_or_stuck_costs_no_upload(work, tmp_path, monkeypatch, fault):
    monkeypatch.setattr(heavy_process, "ANSWER_S", 0.1)
    child = await upload(work, tmp_path)
    os.kill(child.pid, fault)
    assert await upload(work, tmp_path) is not child
    assert await child.wait() == -signal.SIGKILL


@pytest.mark.process
async def test_the_process_of_a_failed_or_cancelled_upload_is_not_kept(work, tmp_path):
    with pytest.raises(FileNotFoundError):
        await upload(work, tmp_path / "gone", [(0, 1, 200)])
    assert not work._processes
    os.kill((await upload(work, tmp_path)).pid, signal.SIGSTOP)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(upload(work, tmp_path), 0.01)
    assert not work._processes


@pytest.mark.process
async def test_a_process_that_takes_too_long_for_an_upload_is_ended(work, tmp_path, monkeypatch):
    monkeypatch.setattr(heavy_process, "STUCK_S", 0)
    with pytest.raises(WorkEndedError, match="did not answer"):
        await upload(work, tmp_path / "gone", [(0, 1, 200)])
    assert not work._processes
