"""The supervisor with real but tiny processes in the place of servers."""

from __future__ import annotations

import asyncio
import errno
import json
import os
import random
import signal
import socket
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from streamkeep_local import ending as ending_module
from streamkeep_local import supervisor as supervisor_module
from streamkeep_local import system
from streamkeep_local.cluster_file import ProcessRecord, ProcessState
from streamkeep_local.ending import stop_processes
from streamkeep_local.failures import LocalClusterError
from streamkeep_local.plan import ClusterPlan
from streamkeep_local.ports import settled
from streamkeep_local.processes import spawn_python, state_of
from streamkeep_local.store import ClusterStore, known_data_dirs
from streamkeep_local.xdg import base_directory
from tests.support.waiting import DEADLINE_S
from tests.unit.local.small_cluster import Cluster, fake_plan, states


def pause(pid: int) -> None:
    """Stop a child as Ctrl-Z does, and return when it has stopped."""
    os.kill(pid, signal.SIGSTOP)
    os.waitpid(pid, os.WUNTRACED)


async def test_every_process_is_started_remembered_and_ended(tmp_path: Path) -> None:
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    records = cluster.store.read()
    assert [record.name for record in records] == ["coordinator 1", "coordinator 2", "broker 1", "broker 2"]
    assert cluster.supervisor.coordinators == [record.address for record in records[:2]]
    assert states(records) == [ProcessState.RUNNING] * 4
    assert known_data_dirs() == [cluster.plan.data_dir]
    assert await cluster.supervisor.stop() == []
    assert states(records) == [ProcessState.DEAD] * 4
    assert cluster.store.read() == [] and known_data_dirs() == []


async def test_a_python_that_was_built_for_old_systems_does_as_well(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    spawn = os.posix_spawn

    def spawn_without_sessions(*command: Any, setsid: bool = False, **options: Any) -> int:
        if setsid:
            raise NotImplementedError("posix_spawn: setsid unavailable on this platform")
        return spawn(*command, **options)

    monkeypatch.setattr(os, "posix_spawn", spawn_without_sessions)
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    records = cluster.supervisor.records
    assert all(os.getpgid(record.pid) == record.pid for record in records), "Ctrl-C is not meant for them"
    assert await cluster.supervisor.stop() == []
    assert states(records) == [ProcessState.DEAD] * 4
    with pytest.raises(ProcessLookupError):
        os.kill(records[0].pid, 0)


async def test_processes_are_told_from_strangers_without_a_process_table(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(system, "has_process_table", lambda: False)
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    records = cluster.store.read()
    assert states(records) == [ProcessState.RUNNING] * 4
    assert await cluster.supervisor.stop() == []
    assert states([*records, replace(records[0], pid=os.getpid())]) == [ProcessState.DEAD] * 5


def test_the_start_time_is_the_one_that_earlier_releases_recorded() -> None:
    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    assert system.start_ticks(os.getpid()) == int(fields[19])


async def test_one_process_is_killed_and_the_others_go_on(tmp_path: Path) -> None:
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    records = cluster.supervisor.records
    cluster.supervisor.kill("broker", 1)
    _, status = await asyncio.to_thread(os.waitpid, records[2].pid, 0)
    assert os.waitstatus_to_exitcode(status) == -signal.SIGKILL
    assert states(records)[:2] == [ProcessState.RUNNING] * 2 and state_of(records[3]) is ProcessState.RUNNING
    assert await cluster.supervisor.stop() == []


async def test_a_process_that_cannot_start_is_named_with_its_last_word_and_the_rest_is_ended(
    tmp_path: Path,
) -> None:
    cluster = Cluster(fake_plan(tmp_path, {"broker 2": "mute"}))
    with pytest.raises(
        LocalClusterError, match="broker 2 did not start: cannot start: the directory is locked; its log is"
    ):
        await cluster.supervisor.start()
    assert states(cluster.supervisor.records) == [ProcessState.DEAD] * 4
    assert cluster.store.read() == []


async def test_a_taken_port_is_refused_before_anything_starts(tmp_path: Path) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        cluster = Cluster(fake_plan(tmp_path, port_base=taken.getsockname()[1]))
        with pytest.raises(LocalClusterError, match="for coordinator 1, is in use by another program"):
            await cluster.supervisor.start()
    assert cluster.supervisor.records == []


async def test_a_drawn_port_that_somebody_takes_before_the_start_is_drawn_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = Cluster(fake_plan(tmp_path))
    first_ports: list[dict[str, int]] = []
    with socket.socket() as quicker:

        def draw(plan: ClusterPlan, rng: random.Random) -> ClusterPlan:
            plan = settled(plan, rng)
            first_ports.append(plan.ports)
            if len(first_ports) == 1:
                quicker.bind(("127.0.0.1", plan.ports["broker 2"]))
                quicker.listen()
            return plan

        monkeypatch.setattr(supervisor_module, "settled", draw)
        await cluster.supervisor.start()
    before, after = first_ports
    assert {name for name in before if before[name] != after[name]} == {"broker 2"}
    assert cluster.store.read_ports() == after
    await cluster.supervisor.stop()


async def test_the_ports_of_the_last_start_are_remembered_when_the_processes_are_not(tmp_path: Path) -> None:
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    ports = {record.name: int(record.address.rpartition(":")[2]) for record in cluster.supervisor.records}
    await cluster.supervisor.stop()
    assert cluster.store.read_ports() == ports


async def test_a_deaf_process_is_killed_and_said_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(fake_plan(tmp_path, {"broker 2": "deaf"}))
    await cluster.supervisor.start()
    listening = [record for record in cluster.supervisor.records if record.name != "broker 2"]
    assert await stop_processes(listening) == []
    monkeypatch.setattr(ending_module, "STOP_GRACE_S", 0.1)  # too short for them on a busy machine
    assert [record.name for record in await cluster.supervisor.stop()] == ["broker 2"]
    assert states(cluster.supervisor.records) == [ProcessState.DEAD] * 4


async def test_a_paused_process_is_seen_and_can_be_ended(tmp_path: Path) -> None:
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    broker = cluster.supervisor.records[1]
    pause(broker.pid)
    assert state_of(broker) is ProcessState.PAUSED
    assert await cluster.supervisor.stop() == []


async def test_a_death_is_reported_with_its_signal(tmp_path: Path) -> None:
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    reports: list[tuple[str, int | None]] = []
    died = asyncio.Event()

    def report(record: ProcessRecord, status: int | None) -> None:
        reports.append((record.name, status))
        died.set()

    watch = asyncio.create_task(cluster.supervisor.watch(report))
    await asyncio.sleep(0)
    os.kill(cluster.supervisor.records[3].pid, signal.SIGKILL)
    async with asyncio.timeout(DEADLINE_S):
        await died.wait()
    watch.cancel()
    assert reports == [("broker 2", -signal.SIGKILL)]
    await cluster.supervisor.stop()


async def test_a_process_that_could_not_be_written_down_is_ended_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = Cluster(fake_plan(tmp_path))
    write = cluster.store.write

    def write_two(records: Sequence[ProcessRecord]) -> None:
        if len(records) > 2:
            raise OSError(errno.ENOSPC, "No space left on device", "dev.json")
        write(records)

    monkeypatch.setattr(cluster.store, "write", write_two)
    with pytest.raises(OSError, match="No space left"):
        await cluster.supervisor.start()
    assert states(cluster.supervisor.records) == [ProcessState.DEAD] * 3


async def test_a_home_that_is_none_keeps_no_cluster_from_starting(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("XDG_STATE_HOME")
    monkeypatch.setenv("HOME", "/dev/null")
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    assert known_data_dirs() == []
    await cluster.supervisor.stop()
    assert states(cluster.supervisor.records) == [ProcessState.DEAD] * 4


def test_a_user_whom_the_system_does_not_know_has_the_root_for_a_home(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv("XDG_STATE_HOME")
    monkeypatch.delenv("HOME")
    monkeypatch.setattr(os, "getuid", lambda: 2**31 - 2)
    assert base_directory("XDG_STATE_HOME", ".local/state") == Path("/.local/state")


async def test_no_module_of_the_directory_where_we_are_gets_into_a_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "json.py").write_text("raise SystemExit('not meant for you')")
    monkeypatch.chdir(tmp_path)
    spawned = spawn_python(["-c", "import json"], tmp_path / "log")
    _, status = await asyncio.to_thread(os.waitpid, spawned.pid, 0)
    os.close(spawned.ready_fd)
    assert (status, (tmp_path / "log").read_text()) == (0, "")


async def test_a_stranger_with_a_remembered_number_is_never_signalled(tmp_path: Path) -> None:
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    records = cluster.supervisor.records
    strangers = [replace(record, start_ticks=record.start_ticks - 1) for record in records]
    assert states(strangers) == [ProcessState.DEAD] * 4
    await stop_processes(strangers)
    await stop_processes([replace(record, boot_id="another boot") for record in records])
    assert states(records) == [ProcessState.RUNNING] * 4
    await cluster.supervisor.stop()


async def test_a_process_of_another_user_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()

    def refuse(*_: object) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    with monkeypatch.context() as other_user:
        other_user.setattr(os, "kill", refuse)
        with pytest.raises(PermissionError, match=r"not permitted: 'broker 1 \(pid \d+\)'"):
            await cluster.supervisor.stop()
    await cluster.supervisor.stop()


def test_two_starts_in_one_directory_do_not_meet(tmp_path: Path) -> None:
    first, second = ClusterStore(tmp_path), ClusterStore(tmp_path)
    with (
        first.locked(),
        pytest.raises(LocalClusterError, match="another `streamctl dev` is starting"),
        second.locked(),
    ):
        pass


def test_a_damaged_cluster_file_gets_a_sentence(tmp_path: Path) -> None:
    (tmp_path / "dev.json").write_text('{"layout": 2, "processes": [{"pid": 1}]}')
    with pytest.raises(LocalClusterError, match="cannot be read by this version"):
        ClusterStore(tmp_path).read()


@pytest.mark.parametrize("text", ["{", "[]", json.dumps({"coordinator 1": "7101"})])
def test_damaged_ports_get_a_sentence(tmp_path: Path, text: str) -> None:
    (tmp_path / "ports.json").write_text(text)
    with pytest.raises(LocalClusterError, match="is damaged"):
        ClusterStore(tmp_path).read_ports()
