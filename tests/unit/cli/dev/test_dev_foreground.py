"""A cluster that `dev` keeps in the foreground, with tiny processes in the place of servers."""

from __future__ import annotations

import asyncio
import errno
import shutil
import signal
from contextlib import nullcontext
from pathlib import Path

import pytest

from streamctl.commands.dev.one_process import start_process, stop_process
from streamctl.commands.dev.shell import Extras, run_attached, run_detached, stop
from streamctl.contexts.dev_cluster import chosen_stores
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import Invocation
from streamkeep_local.cluster_file import CLUSTER_FILE, ProcessState
from streamkeep_local.ending import kill_process, stop_processes
from streamkeep_local.launch import launch, readiness
from streamkeep_local.processes import is_alive, send_signal
from tests.support.waiting import DEADLINE_S, eventually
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


class Foreground:
    """A running `dev` that cannot read exit statuses, as for processes that another command has started."""

    def __init__(self, tmp_path, monkeypatch):
        self.cluster, self.notes = Cluster(fake_plan(tmp_path)), []
        self.store = self.cluster.store
        monkeypatch.setattr("streamctl.commands.dev.shell.note", self.notes.append)
        monkeypatch.setattr("streamkeep_local.processes.reap", lambda _: None)
        self.task = asyncio.create_task(
            run_attached(Invocation(), self.cluster.supervisor, self.store, Extras())
        )

    async def says(self, text):
        async def check():
            assert any(text in each for each in self.notes)

        await eventually(check)

    def record(self, name):
        return next(record for record in self.store.read() if record.name == name)

    async def restart(self, role):
        """Restart a process, and return its new record once `dev` must have seen it."""
        await stop_process(Invocation(), [self.store], role, 1)
        await start_process(Invocation(), [self.store], role, 1)
        later = self.record("broker 2")
        await stop_process(Invocation(), [self.store], "broker", 2)
        await self.says(f"(pid {later.pid}) was stopped")
        return self.record(f"{role} 1")


@pytest.fixture
async def dev(tmp_path, monkeypatch):
    async with asyncio.timeout(DEADLINE_S):
        foreground = Foreground(tmp_path, monkeypatch)
        await foreground.says("Press Ctrl-C")
    yield foreground
    foreground.task.cancel()
    await asyncio.gather(foreground.task, return_exceptions=True)


@pytest.mark.parametrize("role", ["coordinator", "broker"])
@pytest.mark.parametrize("crashes", [False, True])
async def test_dev_fails_only_if_a_process_started_again_has_ended_unasked(dev, role, crashes):
    restarted = await dev.restart(role)
    if crashes:
        send_signal(restarted, signal.SIGKILL)
        await dev.says(f"(pid {restarted.pid}) ended")
    await stop(Invocation(), [dev.store])
    with pytest.raises(CommandError, match="has exited") if crashes else nullcontext():
        await dev.task
    assert dev.store.read() == []


@pytest.mark.parametrize("is_removed", [False, True])
async def test_ctrl_c_stops_every_process_even_without_their_list(dev, is_removed):
    restarted, file = await dev.restart("broker"), dev.store.data_dir / CLUSTER_FILE
    if is_removed:
        file.unlink()
    else:
        file.write_text("damaged")
    dev.task.cancel()
    await dev.task
    assert dev.store.read() == []
    assert not any(map(is_alive, [restarted, *dev.cluster.supervisor.records]))


async def test_ctrl_c_stops_a_process_that_another_command_is_about_to_start(dev):
    records = dev.store.read()

    async def have_ended():
        assert not any(map(is_alive, records))

    with dev.store.locked():
        dev.task.cancel()
        await eventually(have_ended)
        launched = launch(records[0])
        await readiness(launched)
        dev.store.replace(launched.record)
    await dev.task
    assert (is_alive(launched.record), dev.store.read()) == (False, [])


async def test_a_cluster_that_has_died_stays_listed_for_a_command_that_is_starting_a_process(dev):
    with dev.store.locked():
        await stop_processes(records := dev.store.read())
        with pytest.raises(CommandError, match="has exited"):
            await dev.task
        assert dev.store.read() == records


async def test_ctrl_c_does_not_wait_for_ever_for_another_command(dev, monkeypatch):
    monkeypatch.setattr("streamkeep_local.supervisor.BUSY_WAIT_S", 0.2)
    with dev.store.locked():
        dev.task.cancel()
        await dev.task
    assert states(dev.store.read()) == [ProcessState.DEAD] * 4


async def test_a_process_that_exits_as_interrupted_has_not_failed(dev, monkeypatch):
    monkeypatch.setattr("streamkeep_local.processes.reap", lambda _: int(ExitCode.INTERRUPTED))
    await stop(Invocation(), [dev.store])
    await dev.task
    assert sum("was stopped" in each for each in dev.notes) == 4


async def test_a_stop_that_is_interrupted_does_not_excuse_a_later_crash(dev, monkeypatch):
    coordinator, broker = dev.record("coordinator 1"), dev.record("broker 1")
    announce = dev.store.announce_stop

    def interrupt(record):
        announce(record)
        stopping.cancel()

    monkeypatch.setattr(dev.store, "announce_stop", interrupt)
    stopping = asyncio.create_task(stop(Invocation(), [dev.store]))
    with pytest.raises(asyncio.CancelledError):
        await stopping
    assert (dev.store.was_stopped(broker), dev.store.was_stopped(coordinator)) == (True, False)


async def test_a_supervisor_leaves_the_next_cluster_in_its_directory_alone(tmp_path):
    old, new = Cluster(fake_plan(tmp_path)), Cluster(fake_plan(tmp_path))
    await old.supervisor.start()
    await stop(Invocation(), [old.store])
    await new.supervisor.start()
    async with asyncio.timeout(DEADLINE_S):
        await old.supervisor.watch(lambda *_: None)
        await old.supervisor.shut_down()
    assert states(new.store.read()) == [ProcessState.RUNNING] * 4
    await new.supervisor.stop()


async def test_a_cluster_whose_directory_was_removed_can_be_found_and_stopped(tmp_path, capsys):
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    await kill_process(cluster.supervisor.records[-1])
    shutil.rmtree(cluster.store.data_dir)
    await stop(Invocation(), chosen_stores(None))
    assert states(cluster.supervisor.records) == [ProcessState.DEAD] * 4
    assert capsys.readouterr().err == "Stopped 3 processes.\n"


async def test_a_damaged_list_of_another_cluster_keeps_none_from_starting(tmp_path):
    other, cluster = Cluster(fake_plan(tmp_path / "other")), Cluster(fake_plan(tmp_path))
    other.store.write([])
    (other.store.data_dir / CLUSTER_FILE).write_text("damaged")
    await run_detached(Invocation(), cluster.supervisor, cluster.store, Extras())
    assert states(cluster.store.read()) == [ProcessState.RUNNING] * 4
    await cluster.supervisor.stop()
