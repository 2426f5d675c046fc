"""The rights that a worker needs for periodic jobs."""

from datetime import timedelta

import pytest

from streamctl.commands.acl.roles import role_acls
from streamkeep import Admin, QueueConsumer, Schedule
from streamkeep.errors import AuthorizationFailedError
from tests.integration.authorization.world import simulated

NAMES = {kind: ["q.schedules"] for kind in ("topic", "group", "transactional-id")}


async def worker(world, user, without=()):
    own = role_acls(
        "worker", f"User:{user}", {"topic": ["orders", "q.dead"], "group": ["q"]}, prefix=False, host="*"
    )
    more = role_acls("worker", f"User:{user}", NAMES, prefix=True, host="*")
    await world.admin.add_acls([*own, *(each for each in more if each.resource_type not in without)])
    await world.sleep(1)
    schedules = [Schedule("beat", b"", every=timedelta(seconds=5))]
    return QueueConsumer(world.client_of(user), "orders", queue="q", schedules=schedules)


@simulated()
async def test_the_worker_role_suffices_and_a_missing_right_is_reported_at_the_start(world):
    async with await worker(world, "ann") as queue:
        assert (await queue.take(1))[0].tick.schedule == "beat"
    for number, kind in enumerate(NAMES):
        with pytest.raises(AuthorizationFailedError, match=r"--transactional-id q\.schedules"):
            await (await worker(world, f"u{number}", [kind])).__aenter__()
    await Admin(world.client_of("ann")).delete_schedule("q", "beat")
    assert await world.admin.list_schedules("q") == []
