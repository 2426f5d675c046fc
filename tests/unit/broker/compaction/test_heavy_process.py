"""The real child process: it yields the processor, and its death is an error of one task."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
import uvloop

from streamkeep_broker.log.background.heavy_process import NICENESS, HeavyProcess
from streamkeep_broker.log.background.heavy_work import WorkEndedError
from streamkeep_broker.log.background.tasks import CLEAN, LOCK, SCRUB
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
