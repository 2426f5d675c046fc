"""One process of a cluster stopped and started, with real but tiny processes in the place of servers."""

from __future__ import annotations

import json
import os
import random
import re
import select
import signal
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from streamctl.commands.dev.one_process import kill_process, start_process, stop_process
from streamctl.commands.dev.shell import show_status
from streamctl.contexts.dev_cluster import known_bootstrap, registry_at
from streamctl.errors import CommandError, ExitCode, as_command_error
from streamctl.invocation import Invocation
from streamkeep_local.cluster_file import ProcessRecord, ProcessState
from streamkeep_local.ending import stop_processes
from streamkeep_local.failures import LocalClusterError
from streamkeep_local.launch import launch, readiness
from streamkeep_local.plan import plan_cluster
from streamkeep_local.ports import draw, settled
from streamkeep_local.processes import reap, state_of
from streamkeep_local.store import ClusterStore
from tests.support.pidfd import open_pidfd
from tests.unit.local.small_cluster import FAKE_SERVER


@pytest.fixture
async def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ClusterStore]:
    """A cluster of two coordinators and a broker."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    store = ClusterStore(tmp_path / "cluster")
    plan = settled(plan_cluster(store.data_dir, coordinators=2, brokers=1, port_base=0), random.Random())
    launched = [
        launch(
            ProcessRecord(
                role=server.role,
                id=server.id,
                pid=0,
                start_ticks=0,
                boot_id="",
                address=server.address,
                data_dir=str(server.data_dir),
                log=str(server.log),
                arguments=[str(FAKE_SERVER), server.address],
            )
        )
        for server in plan.servers
    ]
    store.write([each.record for each in launched])
    for each in launched:
        await readiness(each)
    yield store
    await stop_processes(store.read())


def states(store: ClusterStore) -> list[str]:
    return [state_of(record).value for record in store.read()]


def kill(record: ProcessRecord) -> None:
    """End it as a crash does."""
    pidfd = open_pidfd(record.pid)
    os.kill(record.pid, signal.SIGKILL)
    assert select.select([pidfd], [], [], 30)[0]
    os.close(pidfd)
    reap(record.pid)


async def test_a_stopped_process_is_remembered_and_starts_as_it_was(
    store: ClusterStore, capsys: pytest.CaptureFixture[str]
) -> None:
    before = store.read()[1]
    await stop_process(Invocation(output="json"), [store], "coordinator", 2)
    stopped = json.loads(capsys.readouterr().out)
    assert (stopped["state"], stopped["pid"]) == ("stopped", None)
    assert states(store) == ["running", "stopped", "running"]
    await start_process(Invocation(output="json"), [store], "coordinator", 2)
    started = json.loads(capsys.readouterr().out)
    assert states(store) == ["running"] * 3
    after = store.read()[1]
    assert started["pid"] == after.pid != before.pid
    assert (after.address, after.arguments, after.log) == (before.address, before.arguments, before.log)


async def test_a_process_that_died_can_be_started(store: ClusterStore) -> None:
    kill(store.read()[2])
    assert states(store) == ["running", "running", "dead"]
    await start_process(Invocation(), [store], "broker", 1)
    assert states(store) == ["running"] * 3


@pytest.mark.parametrize("is_paused", [False, True])
async def test_a_killed_process_is_dead_and_can_be_started_again(store, capsys, is_paused):
    broker = store.read()[2]
    if is_paused:
        os.kill(broker.pid, signal.SIGSTOP)
    await kill_process(Invocation(output="json"), [store], "broker", 1)
    out, err = capsys.readouterr()
    assert (json.loads(out)["state"], json.loads(out)["pid"]) == ("dead", broker.pid)
    assert "`streamctl dev start-process broker 1` starts it again" in err
    assert states(store) == ["running", "running", "dead"]
    with pytest.raises(CommandError, match="broker 1 is already dead"):
        await kill_process(Invocation(), [store], "broker", 1)
    await start_process(Invocation(), [store], "broker", 1)
    assert states(store) == ["running"] * 3


async def test_a_process_that_has_reused_the_pid_is_not_killed(store):
    broker = store.read()[2]
    store.replace(replace(broker, start_ticks=broker.start_ticks - 1))
    with pytest.raises(CommandError, match="broker 1 is already dead"):
        await kill_process(Invocation(), [store], "broker", 1)
    store.replace(broker)
    assert states(store) == ["running"] * 3


async def test_only_a_process_of_a_cluster_can_be_killed(store, tmp_path):
    for stores, problem in ([store], "no broker 2; it has 1"), ([ClusterStore(tmp_path)], "no cluster was"):
        with pytest.raises(CommandError, match=problem) as refused:
            await kill_process(Invocation(), stores, "broker", 2)
        assert refused.value.exit_code == ExitCode.NOT_FOUND


async def test_a_process_that_hangs_while_starting_is_stopped_again(store, monkeypatch):
    monkeypatch.setattr("streamkeep_local.starting.STALL_S", 0.1)
    monkeypatch.setattr("streamkeep_local.starting.LOOK_EVERY_S", 0.02)
    await stop_process(Invocation(), [store], "broker", 1)
    broker = store.read()[2]
    store.replace(replace(broker, arguments=[*broker.arguments, "hung"]))
    with pytest.raises(TimeoutError, match="broker 1 did not start: it has made no progress") as stalled:
        await start_process(Invocation(), [store], "broker", 1)
    assert as_command_error(stalled.value).exit_code == ExitCode.UNAVAILABLE
    assert states(store) == ["running", "running", "stopped"]


async def test_what_cannot_be_is_refused_in_words(store: ClusterStore, tmp_path: Path) -> None:
    with pytest.raises(CommandError, match=r"coordinator 1 is already running \(pid") as refused:
        await start_process(Invocation(), [store], "coordinator", 1)
    assert refused.value.exit_code == ExitCode.FAILED
    with pytest.raises(CommandError, match="no coordinator 3; it has 1, 2") as refused:
        await stop_process(Invocation(), [store], "coordinator", 3)
    assert refused.value.exit_code == ExitCode.NOT_FOUND
    with pytest.raises(CommandError, match="no cluster was started in") as refused:
        await stop_process(Invocation(), [ClusterStore(tmp_path / "nowhere")], "broker", 1)
    assert refused.value.exit_code == ExitCode.NOT_FOUND
    await stop_process(Invocation(), [store], "broker", 1)
    with pytest.raises(CommandError, match="broker 1 is already stopped"):
        await stop_process(Invocation(), [store], "broker", 1)


async def test_without_a_cluster_the_advice_starts_the_one_that_was_meant(tmp_path):
    with pytest.raises(
        CommandError, match=f"or it was stopped: `streamctl dev --data-dir {tmp_path}` starts"
    ):
        await kill_process(Invocation(), [ClusterStore(tmp_path)], "broker", 1)


async def test_a_process_that_does_not_start_stays_stopped_with_its_last_word(store: ClusterStore) -> None:
    await stop_process(Invocation(), [store], "broker", 1)
    coordinator, _, broker = store.read()
    taken = [str(FAKE_SERVER), coordinator.address]
    store.replace(replace(broker, arguments=taken))
    with pytest.raises(LocalClusterError, match=r"broker 1 did not start: cannot start: .*in use"):
        await start_process(Invocation(), [store], "broker", 1)
    assert states(store) == ["running", "running", "stopped"]


async def test_status_says_how_to_start_what_does_not_run(store: ClusterStore) -> None:
    await stop_process(Invocation(), [store], "coordinator", 2)
    with pytest.raises(CommandError, match="`streamctl dev start-process coordinator 2`") as unhealthy:
        show_status(Invocation(), [store])
    assert unhealthy.value.exit_code == ExitCode.UNHEALTHY


async def test_a_cluster_of_which_nothing_runs_is_started_as_a_whole(store: ClusterStore) -> None:
    for record in store.read():
        kill(record)
    whole = f"`streamctl dev --data-dir {store.data_dir}` starts the whole cluster again"
    with pytest.raises(CommandError, match=whole) as dead:
        show_status(Invocation(), [store])
    assert dead.value.exit_code == ExitCode.UNHEALTHY and "start-process" not in dead.value.message
    with pytest.raises(CommandError, match=f"no coordinator is running: {whole}"):
        await start_process(Invocation(), [store], "broker", 1)


async def test_a_broker_is_not_started_before_any_coordinator(store: ClusterStore) -> None:
    coordinators = store.read()[:2]
    store.write([*store.read(), replace(store.read()[2].stopped(), id=2)])
    for record in coordinators:
        kill(record)
    with pytest.raises(
        CommandError, match="first `streamctl dev start-process coordinator 1` and "
    ) as refused:
        await start_process(Invocation(), [store], "broker", 2)
    assert refused.value.exit_code == ExitCode.UNAVAILABLE


async def add_process(store, role, number):
    address = f"127.0.0.1:{draw(set(), random.Random())}"
    arguments = [str(FAKE_SERVER), address]
    launched = launch(replace(store.read()[0], role=role, id=number, address=address, arguments=arguments))
    store.write([*store.read(), launched.record])
    await readiness(launched)


@pytest.mark.parametrize(
    ("down", "advised"),
    [
        ([], ["broker 1"]),
        ([], ["registry 1"]),
        (["coordinator 1"], ["broker 1"]),
        (["coordinator 1", "broker 1"], ["coordinator 2"]),
        (["coordinator 1", "coordinator 2"], ["coordinator 1", "coordinator 2", "broker 1"]),
        (["coordinator 1", "coordinator 2"], ["coordinator 1", "coordinator 2", "registry 1"]),
        (["broker 1"], ["broker 1", "registry 1"]),
    ],
)
async def test_the_advice_after_a_stop_starts_the_process_and_those_that_it_needs(
    store, capsys, down, advised
):
    await add_process(store, "registry", 1)
    await stop_processes(record for record in store.read() if record.name in down)
    role, number = advised[-1].split()
    await stop_process(Invocation(), [store], role, int(number))
    assert re.findall(r"start-process (\w+ \d+)", capsys.readouterr().err) == advised
    for role, number in map(str.split, advised):
        await start_process(Invocation(), [store], role, int(number))
    assert {state_of(record) for record in store.read() if record.name in advised} == {ProcessState.RUNNING}


async def test_a_registry_is_not_started_before_any_broker(store):
    await add_process(store, "registry", 1)
    await stop_processes(store.read()[2:])
    remedy = "no broker is running: first `streamctl dev start-process broker 1`"
    with pytest.raises(CommandError, match=remedy) as refused:
        await start_process(Invocation(), [store], "registry", 1)
    assert refused.value.exit_code == ExitCode.UNAVAILABLE


@pytest.mark.parametrize("last", range(3))
async def test_stopping_the_last_process_advises_starting_the_whole_cluster(store, capsys, last):
    records = store.read()
    record = records.pop(last)
    await stop_processes(records)
    await stop_process(Invocation(), [store], record.role, record.id)
    advice = f"`streamctl dev --data-dir {store.data_dir}` starts the whole cluster again"
    assert capsys.readouterr().err == f"Stopped {record.name}. No process is left: {advice}.\n"


async def test_the_only_cluster_that_runs_here_is_the_one_that_commands_speak_to(
    store: ClusterStore, tmp_path: Path
) -> None:
    addresses = ",".join(record.address for record in store.read()[:2])
    assert known_bootstrap() == addresses
    kill(store.read()[0])
    assert known_bootstrap() == addresses
    other = ClusterStore(tmp_path / "other")
    other.data_dir.mkdir()
    other.write([replace(each, log=str(other.data_dir / "logs" / each.name)) for each in store.read()])
    assert known_bootstrap() is None
    other.forget()
    for record in store.read()[1:]:
        kill(record)
    assert known_bootstrap() is None
    assert {state_of(record) for record in store.read()} == {ProcessState.DEAD}


async def test_a_damaged_list_of_processes_does_not_stop_a_command_for_another_cluster(store, capsys):
    path = store.data_dir / "dev.json"
    intact = path.read_text()
    path.write_text("")
    try:
        assert registry_at("127.0.0.1:1") == {}
    finally:
        path.write_text(intact)
    assert str(path) in capsys.readouterr().err
