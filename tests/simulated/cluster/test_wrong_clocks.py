"""A wrong clock deletes no committed offsets and no transactional ids. An hour is 20 s here."""

from unittest.mock import patch

import pytest

from streamkeep_broker.groups import host as group_host
from streamkeep_broker.log import retention_clock
from streamkeep_broker.transactions import host as transaction_host
from tests.simulator.groups.idle import OFFSETS_STAY, WRONG_BY_MS, IdleState
from tests.simulator.transactions.stage import play
from tests.simulator.violation import InvariantError

HOUR_S = 20


@pytest.fixture(autouse=True)
def shortened():
    with (
        patch.object(retention_clock, "TRUSTED_AFTER_S", HOUR_S),
        patch.object(group_host, "EXPIRY_S", 1),
        patch("streamkeep_broker.groups.offsets.MAX_IDLE_GROUPS", 0),
        patch.object(transaction_host, "EXPIRY_S", 1),
    ):
        yield


async def idle_state(stage):
    idle = IdleState(stage.client, stage.admin, ("in", 0))
    await idle.add_groups()
    await idle.add_transactional_ids()
    return idle


def jump(stage, milliseconds):
    stage.cluster.brokers[1].machine.clock.jump(milliseconds)


def test_a_clock_that_is_ahead_for_a_while_deletes_nothing():
    async def story(stage):
        idle = await idle_state(stage)
        await stage.sleep(HOUR_S)
        jump(stage, WRONG_BY_MS)
        await stage.sleep(HOUR_S / 2)
        jump(stage, -WRONG_BY_MS)
        await idle.check()

    play(story)


def test_a_restart_while_all_clocks_are_ahead_deletes_nothing():
    async def story(stage):
        idle, cluster = await idle_state(stage), stage.cluster
        cluster.coordinators[1].machine.clock.jump(WRONG_BY_MS)
        host = cluster.brokers[1]
        host.kill()
        machine = host.boot()
        machine.clock.jump(WRONG_BY_MS)
        with patch.object(host, "boot", lambda: machine):
            await cluster.start_broker(1)
        await stage.sleep(HOUR_S / 2)
        await idle.check()

    play(story)


@pytest.mark.parametrize("behind_for_s", [1, 1.5 * HOUR_S])
def test_what_was_stored_while_the_clock_was_behind_stays(behind_for_s):
    async def story(stage):
        jump(stage, -WRONG_BY_MS)
        await stage.sleep(behind_for_s)
        idle = await idle_state(stage)
        jump(stage, WRONG_BY_MS)
        await stage.sleep(1.5 * HOUR_S)
        await idle.check()

    play(story)


def test_a_clock_that_stays_ahead_is_believed():
    async def story(stage):
        idle = await idle_state(stage)
        jump(stage, WRONG_BY_MS)
        await stage.sleep(1.5 * HOUR_S)
        with pytest.raises(InvariantError, match=OFFSETS_STAY):
            await idle.check()
        assert await stage.admin.list_transactions() == []

    play(story)
