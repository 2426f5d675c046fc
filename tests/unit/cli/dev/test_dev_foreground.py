"""A cluster that `dev` keeps in the foreground, with tiny processes in the place of servers."""

from __future__ import annotations

import asyncio
import errno
from pathlib import Path

import pytest

from streamctl.commands.dev.one_process import start_process, stop_process
from streamctl.commands.dev.shell import Extras, run_attached
from streamctl.invocation import Invocation
from streamkeep_local.cluster_file import CLUSTER_FILE, ProcessState
from streamkeep_local.ending import kill_process, stop_processes
from streamkeep_local.failures import LocalClusterError
from tests.support.waiting import DEADLINE_S
from tests.unit.local.small_cluster import Cluster, fake_plan, states


async def test_a_process_started_again_keeps_the_cluster_in_the_foreground(tmp_path: Path) -> None:
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    ends: asyncio.Queue[str] = asyncio.Queue()
    watch = asyncio.create_task(cluster.supervisor.watch(lambda record, _: ends.put_nowait(record.name)))
    async with asyncio.timeout(DEADLINE_S):
        await stop_process(Invocation(), [cluster.store], "broker", 1)
        assert await ends.get() == "broker 1"
        await start_process(Invocation(), [cluster.store], "broker", 1)
        await stop_processes(cluster.supervisor.records)
        assert sorted([await ends.get() for _ in range(3)]) == ["broker 2", "coordinator 1", "coordinator 2"]
        assert not watch.done()
        assert await cluster.supervisor.stop() == []
        assert await ends.get() == "broker 1"
        await watch


async def test_the_end_of_a_process_started_again_is_reported_while_the_others_run(tmp_path: Path) -> None:
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    ends: asyncio.Queue[int] = asyncio.Queue()
    watch = asyncio.create_task(cluster.supervisor.watch(lambda record, _: ends.put_nowait(record.pid)))
    async with asyncio.timeout(DEADLINE_S):
        for _ in range(3):
            broker = next(record for record in cluster.store.read() if record.name == "broker 1")
            await kill_process(broker)
            assert await ends.get() == broker.pid
            await start_process(Invocation(), [cluster.store], "broker", 1)
        await cluster.supervisor.stop()
        await watch


async def test_a_damaged_list_of_processes_does_not_end_the_watch(tmp_path: Path) -> None:
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    (cluster.store.data_dir / CLUSTER_FILE).write_text("damaged")
    ends: list[str] = []
    watch = cluster.supervisor.watch(lambda record, _: ends.append(record.name))
    async with asyncio.timeout(DEADLINE_S):
        with pytest.raises(LocalClusterError, match="cannot be read"):
            await asyncio.gather(watch, stop_processes(cluster.supervisor.records))
    assert sorted(ends) == ["broker 1", "broker 2", "coordinator 1", "coordinator 2"]


async def test_a_cluster_in_the_foreground_ends_when_it_cannot_be_announced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def write(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("streamctl.commands.dev.shell.emit_processes", write)
    cluster = Cluster(fake_plan(tmp_path))
    with pytest.raises(OSError, match="No space left"):
        await run_attached(Invocation(), cluster.supervisor, cluster.store, Extras())
    assert states(cluster.supervisor.records) == [ProcessState.DEAD] * 4
