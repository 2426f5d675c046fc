"""What the workers of a queue need, on a cluster whose brokers have no ACLs of their own."""

import asyncio
from functools import partial

import pytest

from streamctl.commands.acl.roles import role_acls
from streamkeep import Acl, Admin, QueueConsumer, Quota
from streamkeep.errors import AuthorizationFailedError
from streamkeep_common import methods
from streamkeep_common.seams import RpcError
from tests.integration.authorization.world import simulated

RULES = ("read group q", "read topic orders", "read topic q.dead")


def worker(world, user):
    return QueueConsumer(world.client_of(user), "orders", queue="q")


@simulated()
async def test_a_worker_needs_to_read_the_group_and_both_topics(world):
    for number, missing in enumerate(RULES):
        await world.allow(f"u{number}", "describe topic orders", *(each for each in RULES if each != missing))
        with pytest.raises(AuthorizationFailedError):
            await worker(world, f"u{number}").__aenter__()
        with pytest.raises(AuthorizationFailedError):
            await Admin(world.client_of(f"u{number}")).create_queue("q", "orders")
    assert await world.admin.list_queues() == []


@simulated()
async def test_a_dead_letter_needs_write_access_and_revocation_ends_the_worker(world):
    await world.fill("orders")
    await world.allow("ann", *RULES)
    async with worker(world, "ann") as queue:
        (job,) = await queue.take()
        with pytest.raises(AuthorizationFailedError):
            await job.reject()
        await world.allow("ann", "create topic q.dead", "write topic q.dead")
        await world.sleep(3)
        assert (await world.admin.describe_queue("q")).dead == 1
        await world.revoke("ann", "read topic orders")
        with pytest.raises(AuthorizationFailedError):
            await queue.take(timeout_ms=5_000)


@simulated()
async def test_leases_count_against_the_fetch_quota_of_their_worker(world):
    await world.fill("orders", count=10, size=10_000)
    await world.allow("ann", *RULES)
    await world.admin.set_quota(Quota("User:ann", fetch_bytes_per_s=10_000))
    began_s = asyncio.get_running_loop().time()
    async with worker(world, "ann") as queue:
        for _ in range(10):
            await (await queue.take(1)).ack()
    assert asyncio.get_running_loop().time() - began_s > 5


@simulated()
async def test_no_change_to_a_queue_is_allowed_without_a_right_on_its_topic(world):
    await world.admin.create_queue("q", "secret")
    await world.allow("stranger", "all group *", "all topic orders", "all topic q.dead")
    await world.allow("writer", "read group *", "write topic secret")
    await world.allow("denied", "read group *", "read topic *")
    await world.admin.add_acls([Acl("User:denied", "read", "topic", "secret", deny=True)])
    await world.allow("outsider", "describe group q", "all topic *")
    for user in ("stranger", "writer", "denied", "outsider"):
        for change in ({"paused": True}, {"paused": False}, {"redrive": {}}, {"discard": {}}):
            with pytest.raises(RpcError, match="PERMISSION_DENIED") as refusal:
                await world.call(user, methods.ALTER_QUEUE, queue="q", **change)
            assert ("secret" in refusal.value.detail) == (user in ("writer", "denied"))
    assert not (await world.admin.describe_queue("q")).is_paused
    with pytest.raises(AuthorizationFailedError, match="the topic of queue 'q'"):
        await Admin(world.client_of("stranger")).create_queue("q", "orders")


@simulated()
async def test_a_reader_cannot_pause_or_limit_a_queue_or_decide_on_its_dead_letters(world):
    await world.allow("analyst", "read group *", "read topic *")
    await world.fill("orders")
    async with worker(world, "admin") as queue:
        await (await queue.take()).reject()
    admin = Admin(world.client_of("analyst"))
    for change in (
        *(admin.pause_queue, admin.resume_queue, admin.redrive_queue, admin.discard_dead_letters),
        partial(admin.set_queue_rate, rate="1/d"),
        partial(admin.create_queue, topic="orders", rate="1/d"),
        partial(admin.redefine_queue, order="key"),
    ):
        with pytest.raises(AuthorizationFailedError, match="write on its dead-letter topic"):
            await change("q")
    await admin.create_queue("q", "orders")


@simulated()
async def test_operators_and_workers_make_every_change_to_a_queue(world):
    await world.admin.add_acls(role_acls("operator", "User:ops", {}, prefix=False, host="*"))
    await world.allow("ann", *RULES, "write topic q.dead")
    await world.fill("orders")
    for user in ("ops", "ann"):
        admin = Admin(world.client_of(user))
        await admin.create_queue("q", "orders")
        await admin.pause_queue("q")
        assert (await admin.describe_queue("q")).is_paused
        await admin.resume_queue("q")
        for change in (admin.redrive_queue, admin.discard_dead_letters):
            async with worker(world, "admin") as queue:
                (job,) = await queue.take()
                await job.reject()
            assert await change("q") == 1
        await world.admin.delete_queue("q")


@simulated()
async def test_redefining_a_queue_needs_a_right_on_its_new_dead_letter_topic(world):
    await world.allow("ann", *RULES, "write topic q.dead")
    admin = Admin(world.client_of("ann"))
    await admin.create_queue("q", "orders")
    await admin.redefine_queue("q", order="key")
    with pytest.raises(AuthorizationFailedError):
        await admin.redefine_queue("q", dead_letters="secret")
