"""A check of health that was denied is a warning with a code, and the grant that it names ends it."""

import shlex
from datetime import timedelta
from unittest import mock

from streamctl.cluster import Cluster
from streamctl.commands.acl.roles import role_acls
from streamctl.reports.health import check_health
from streamctl.reports.health_kinds import DENIED_TO_MONITORS
from streamkeep import Admin, QueueConsumer, Schedule
from streamkeep.connect.control.log import open_control
from streamkeep.connect.control.operations import register
from streamkeep.connect.settings.definition import Definition
from streamkeep_broker.transactions.host_calls import HostCalls
from tests.integration.authorization.world import simulated


async def health_of(world, user):
    async with world.client_of(user) as client:
        return await check_health(Cluster(client, Admin(client), warn=lambda _: None))


def codes(found):
    return {each.code for each in found}


async def add_monitor(world):
    rules = role_acls("monitor", "User:monitor", {}, prefix=False, host="*")
    assert {each.operation for each in rules} == {"describe"}
    await world.admin.add_acls(rules)
    await world.sleep(1)


@simulated()
async def test_a_monitor_checks_topics_groups_and_queues_without_a_warning_or_a_denial(world):
    await world.admin.create_queue("q", "orders")
    await world.admin.alter_group_offsets("billing", {("orders", 0): 0})
    await add_monitor(world)
    assert await health_of(world, "monitor") == []
    for server in (world.brokers[1], world.coordinators[1]):
        assert await world.audited(server, "authorization") == []


@simulated()
async def test_a_monitor_is_warned_of_each_check_that_reads_records_until_it_gets_the_named_grants(world):
    async with open_control(world.client_of("admin")) as log:
        await register(log, Definition(name="out", connector="sql", topics=["orders"]))
    await world.admin.create_topic("__mirror.dr", partitions=1)
    schedules = [Schedule("beat", b"", every=timedelta(seconds=5))]
    async with QueueConsumer(world.client_of("admin"), "orders", queue="q", schedules=schedules):
        pass
    await world.sleep(130)
    await add_monitor(world)
    async with (await world.producer("admin", transactional_id="slow")).transaction() as transaction:
        await (await transaction.send("secret", b""))
        await world.sleep(11)
        everything, denied = await health_of(world, "admin"), await health_of(world, "monitor")
        faults = {"connector-failing", "mirror-not-copying", "tick-missed", "transaction-old"}
        assert codes(everything) - codes(denied) == faults
        assert codes(denied) - codes(everything) == set(DENIED_TO_MONITORS)
        assert all(each.is_warning and each.is_denied for each in denied if each.code in DENIED_TO_MONITORS)
        for each in denied:
            if each.code.endswith("-denied"):
                *_, principal, _, operation, _, topic = shlex.split(each.value("grant"))
                await world.allow(principal.removeprefix("User:"), f"{operation} topic {topic}")
        assert codes(await health_of(world, "monitor")) == codes(everything)


@simulated()
async def test_groups_and_queues_that_may_only_be_listed_are_a_warning(world):
    await world.admin.create_queue("q", "orders")
    await world.admin.alter_group_offsets("billing", {("orders", 0): 0})
    await world.allow("ann", "describe cluster", "describe topic *", "describe topic __consumer_offsets")
    found = {(each.code, each.kind): each.problem.split()[-1] for each in await health_of(world, "ann")}
    assert found == {("check-denied", "group"): "billing", ("check-denied", "queue"): "q"}
    await world.allow("ann", "describe group *")
    assert await health_of(world, "ann") == []


@simulated()
async def test_a_monitor_gets_a_warning_that_is_not_exempt_while_a_transaction_hangs(world):
    await add_monitor(world)
    live = await world.producer("admin", transactional_id="live")
    async with live.transaction() as transaction:
        await (await transaction.send("orders", b"slow"))
        assert codes(await health_of(world, "monitor")) == {"transactions-denied"}
    lost = await world.producer("admin", transactional_id="lost")
    with mock.patch.object(HostCalls, "register", mock.AsyncMock()):  # as after an unclean election
        await (await (await lost.begin_transaction()).send("orders", b"hanging"))
    async with live.transaction() as transaction:
        await transaction.send("orders", b"behind")
    assert "transaction-hanging" in codes(await health_of(world, "admin"))
    (warning,) = [each for each in await health_of(world, "monitor") if each.code not in DENIED_TO_MONITORS]
    assert (warning.code, warning.name, warning.is_warning) == ("topic-blocked", "orders", True)
    await world.admin.abort_hanging_transaction(*await world.admin.list_open_transactions([("orders", 0)]))
    assert await health_of(world, "monitor") == []
