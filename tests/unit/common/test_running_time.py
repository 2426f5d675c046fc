"""Running time stands still while a process is stopped or its event loop is late."""

import asyncio

import pytest

from streamkeep_common.seams.running_time import JITTER_S, TICK_S, RunningClock, RunningTimeout, RunningTimer
from tests.simulator.simulation import run_simulation


def on_machine(story):
    run_simulation(1, lambda simulation: story(simulation.machine("host")))


async def suspend(machine, seconds):
    machine.process.pause()
    await asyncio.sleep(seconds)
    machine.process.resume()


def test_the_clock_keeps_real_time_while_the_loop_is_punctual():
    async def story(machine):
        clock = RunningClock(machine.clock, lambda _lag_s: None)
        machine.process.call(clock.start)
        await asyncio.sleep(5.03)
        assert clock.monotonic() == machine.clock.monotonic()

    on_machine(story)


def test_the_clock_skips_a_stall_even_before_its_tick_has_run():
    async def story(machine):
        lags_s = []
        clock = RunningClock(machine.clock, lags_s.append)
        machine.process.call(clock.start)
        await suspend(machine, 10.0)
        assert clock.monotonic() == pytest.approx(TICK_S + JITTER_S)
        await asyncio.sleep(1.0)
        assert clock.monotonic() == pytest.approx(TICK_S + JITTER_S + 1.0)
        assert lags_s[0] == pytest.approx(10.0 - TICK_S)

    on_machine(story)


@pytest.mark.parametrize(("stall_s", "fires_at_s"), [(0.0, 1.0), (10.0, 10.8)])
def test_a_stall_uses_up_only_one_step_of_a_timer(stall_s, fires_at_s):
    async def story(machine):
        fired_at_s = []
        machine.process.call(RunningTimer, 1.0, lambda: fired_at_s.append(machine.clock.monotonic()))
        await suspend(machine, stall_s)
        await asyncio.sleep(5.0)
        assert fired_at_s == [pytest.approx(fires_at_s)]

    on_machine(story)


def test_a_timeout_lets_a_resumed_process_read_what_has_arrived():
    async def story(machine):
        message = asyncio.Event()

        async def receive():
            async with RunningTimeout(1.0):
                await message.wait()

        receiving = machine.spawn(receive())
        await asyncio.sleep(0.1)
        await suspend(machine, 10.0)
        await asyncio.sleep(0.5)
        message.set()
        await receiving

        message.clear()
        with pytest.raises(TimeoutError):
            await machine.spawn(receive())

    on_machine(story)


@pytest.mark.parametrize("restart_at_s", [0.05, 0.5, 0.99, 3.0])
@pytest.mark.parametrize("pauses", [False, True])
def test_a_restarted_timer_waits_for_its_whole_delay_again(restart_at_s, pauses):
    async def story(machine):
        fired_at_s = []
        timer = RunningTimer(1.0, lambda: fired_at_s.append(machine.clock.monotonic()))
        if pauses:
            timer.pause()
        await asyncio.sleep(restart_at_s)
        timer.restart(2.0)
        await asyncio.sleep(10.0)
        earlier = [1.0] if restart_at_s > 1.0 and not pauses else []
        assert fired_at_s == pytest.approx([*earlier, restart_at_s + 2.0])

    on_machine(story)
