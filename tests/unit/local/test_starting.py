"""A start goes on while its processes work, and fails clearly once they do not."""

from __future__ import annotations

import asyncio
import os
import signal
from pathlib import Path

import pytest

from streamctl.commands.dev.waiting import LOGGED_AFTER_S, show_waiting
from streamkeep_local import activity, ending, processes, starting, system
from streamkeep_local.activity import Activity, Usage
from streamkeep_local.cluster_file import ProcessState
from streamkeep_local.failures import KillTimeoutError, LocalClusterError, StartTimeoutError
from tests.support.clock import ManualClock
from tests.support.waiting import until
from tests.unit.local.small_cluster import Cluster, fake_plan, states

MIB = 2**20
ALL_DEAD = [ProcessState.DEAD] * 4


@pytest.mark.parametrize(
    ("usage_at", "is_working"),
    [
        pytest.param(lambda s: Usage(s, is_awake=True), True, id="with a CPU to itself"),
        pytest.param(lambda s: Usage(s / 200, is_awake=True), True, id="starved of CPU, or on a slow disk"),
        pytest.param(lambda s: Usage(s / 5), True, id="on a busy Mac"),
        pytest.param(lambda s: Usage(500 + s, (500 + s) * 20 * MIB, True), True, id="recovering much data"),
        pytest.param(lambda s: Usage(500 + s, 30 * MIB, True), False, id="in an endless loop"),
        pytest.param(lambda s: Usage(2 + s / 50, is_awake=s % 4 == 0), False, id="idle with timers"),
        pytest.param(lambda s: Usage(min(s, 5), is_awake=s < 5), False, id="asleep after some work"),
        pytest.param(lambda s: Usage(2, is_awake=True), False, id="stuck on a dead disk"),
    ],
)
def test_only_a_process_that_gets_on_with_its_start_is_working(usage_at, is_working):
    seen = Activity()
    for second in range(20):
        seen.add(second, usage_at(second))
    assert seen.is_working == is_working


class Start:
    """A start with a clock that moves by a second per look, once only the `slow` processes are left."""

    def __init__(self, tmp_path, monkeypatch, slow):
        self.cluster, self.slow, self.waited_s = Cluster(fake_plan(tmp_path, slow)), slow, 0
        self.clock = ManualClock()
        monkeypatch.setattr(starting, "RealClock", lambda: self.clock)
        monkeypatch.setattr(starting, "LOOK_EVERY_S", 0.01)
        self.task = asyncio.create_task(self.cluster.supervisor.start(self.on_waiting))

    def on_waiting(self, names, waited_s):
        self.waited_s = waited_s
        if list(names) == list(self.slow) and all(map(self.has_begun, names)):
            self.clock.now_s += 1

    def record(self, name):
        return next(each for each in self.cluster.supervisor.records if each.name == name)

    def has_begun(self, name):
        if self.slow[name] == "paused":
            return processes.state_of(self.record(name)) is ProcessState.PAUSED
        return Path(self.record(name).log).stat().st_size > 0

    def assert_nothing_is_left(self):
        assert states(self.cluster.supervisor.records) == ALL_DEAD
        assert self.cluster.store.read() == []


async def test_a_working_server_is_waited_for_however_long_it_takes(tmp_path, monkeypatch):
    def starved(record):  # The CPU time follows the test's clock, whatever this machine's load is.
        return Usage(start.waited_s / 100, is_awake=usage_of(record).is_awake)

    usage_of = processes.usage_of
    monkeypatch.setattr(processes, "usage_of", starved)
    start = Start(tmp_path, monkeypatch, {"broker 2": "busy"})
    await until(lambda: start.waited_s > 3 * starting.STALL_S or start.task.done())
    os.kill(start.record("broker 2").pid, signal.SIGUSR1)
    monkeypatch.setattr(processes, "usage_of", usage_of)
    start.slow = {}
    await start.task
    assert states(start.cluster.supervisor.records) == [ProcessState.RUNNING] * 4
    await start.cluster.supervisor.stop()


@pytest.mark.parametrize("has_process_table", [True, False])
@pytest.mark.parametrize("behaviour", ["hung", "idle"])
async def test_a_server_that_does_nothing_fails_the_start(
    tmp_path, monkeypatch, behaviour, has_process_table
):
    monkeypatch.setattr(system, "has_process_table", lambda: has_process_table)
    start = Start(tmp_path, monkeypatch, {"broker 2": behaviour})
    with pytest.raises(StartTimeoutError) as stalled:
        await start.task
    reason = "broker 2 did not start: it has made no progress for 30 s (it last logged: recovering)"
    assert stalled.value.reason == reason
    assert str(stalled.value).endswith(f"its log is {start.record('broker 2').log}")
    start.assert_nothing_is_left()


@pytest.mark.parametrize(("behaviour", "fault"), [("paused", "is paused"), ("busy", "seems to be in a loop")])
async def test_the_server_with_a_visible_fault_is_named_first(tmp_path, monkeypatch, behaviour, fault):
    def looping(record):
        return Usage(activity.CPU_ALLOWANCE_S + start.waited_s, is_awake=True)

    if behaviour == "busy":
        monkeypatch.setattr(processes, "usage_of", lambda each: looping(each) if each.id == 2 else None)
    start = Start(tmp_path, monkeypatch, {"broker 1": "hung", "broker 2": behaviour})
    with pytest.raises(StartTimeoutError, match=f"^broker 2 did not.*{fault}.*broker 1 did not start either"):
        await start.task
    start.assert_nothing_is_left()


async def test_a_server_that_exits_fails_the_start_while_another_is_working(tmp_path):
    cluster = Cluster(fake_plan(tmp_path, {"coordinator 1": "busy", "broker 2": "mute"}))
    with pytest.raises(LocalClusterError, match="broker 2 did not start: cannot start"):
        await cluster.supervisor.start()
    assert states(cluster.supervisor.records) == ALL_DEAD


async def test_an_interrupted_start_leaves_nothing_behind(tmp_path, monkeypatch):
    start = Start(tmp_path, monkeypatch, {"broker 2": "busy"})
    await until(lambda: start.waited_s > 0)
    start.task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await start.task
    start.assert_nothing_is_left()


async def test_a_process_that_survives_sigkill_is_named_and_the_others_are_stopped(tmp_path, monkeypatch):
    cluster = Cluster(fake_plan(tmp_path))
    await cluster.supervisor.start()
    send = processes.send_signal
    with monkeypatch.context() as stuck:
        stuck.setattr(processes, "send_signal", lambda to, number: to.name == "broker 1" or send(to, number))
        stuck.setattr(ending, "STOP_GRACE_S", 0.1)
        stuck.setattr(ending, "KILL_WAIT_S", 0.1)
        with pytest.raises(KillTimeoutError, match=r"broker 1 \(pid \d+\) has not exited"):
            await cluster.supervisor.stop()
    await until(lambda: states(cluster.supervisor.records).count(ProcessState.DEAD) == 3)
    await cluster.supervisor.stop()


def test_a_script_sees_a_line_only_when_the_start_is_very_slow(capsys, monkeypatch):
    monkeypatch.setattr("streamctl.ui.progress.FIRST_LINE_S", 0)
    with show_waiting() as on_waiting:
        on_waiting(["broker 1", "broker 2"], LOGGED_AFTER_S - 1)
        on_waiting(["broker 2"], LOGGED_AFTER_S)
    assert capsys.readouterr().err == "Still starting after 30 s: broker 2\n"
