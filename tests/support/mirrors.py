"""Mirror links between test clusters."""

import asyncio
from contextlib import asynccontextmanager

from streamkeep import Admin
from streamkeep.mirror import Endpoint, LinkConfig, run_link
from streamkeep_common.tasks import cancel_and_wait
from tests.support.waiting import eventually


@asynccontextmanager
async def running(config):
    task = asyncio.create_task(run_link(config))
    try:
        yield task
    finally:
        (outcome,) = await cancel_and_wait(task)
    assert isinstance(outcome, asyncio.CancelledError), outcome


async def caught_up(config):
    """Wait until the link has stored a restore point that it requested after this call."""
    now = asyncio.get_running_loop().time
    began_s = now()
    async with Admin(config.destination.bootstrap) as admin:

        async def check():
            waited_s = now() - began_s
            status = await admin.describe_mirror(config.name)
            assert status.topics
            assert all(each.lag_s is not None and each.lag_s < waited_s for each in status.topics), status
            return status

        return await eventually(check)


async def mirror_once(source, destination):
    """Copy every topic with the link `dr`, and stop the link."""
    config = LinkConfig(name="dr", source=Endpoint(source), destination=Endpoint(destination), topics=("*",))
    async with running(config):
        await caught_up(config)
