"""Health names those who can read records in dead letters that they cannot read in their own topic."""

import json

import pytest

from streamctl.cluster import Cluster
from streamctl.commands.acl.consequences import consequences
from streamctl.commands.acl.roles import role_acls
from streamctl.reports.dead_letter_access import check_access
from streamctl.reports.problems import faults
from streamkeep import Acl, Admin
from streamkeep._topics.applications import read_as_operator
from streamkeep.connect.control.log import open_control
from streamkeep.connect.control.operations import register
from streamkeep.connect.settings.definition import Definition
from tests.integration.authorization.test_share_dead_letters import (
    COPIES,
    NAMED,
    TOPIC,
    alter,
    prepare,
    subscribe,
)
from tests.integration.authorization.world import simulated


async def told(world, user="admin"):
    """Return who is named, by the kind and name of what writes the dead letters, and the warnings."""
    cluster = Cluster(client := world.client_of(user), Admin(client), warn=pytest.fail)
    topics = [each.name for each in await cluster.admin.list_topics()]
    found = await check_access(cluster, topics, timeout_s=30)
    assert not faults(found)
    warnings = [each.problem for each in found if each.code == "dead-letter-access-unchecked"]
    found = [each for each in found if each.problem not in warnings]
    assert all("the topic secret" in each.problem for each in found)
    return {(each.kind, each.name): each.problem.partition(" may read")[0] for each in found}, warnings


@simulated()
async def test_a_share_group_is_reported_while_it_copies_a_topic_that_a_reader_may_not_read(world):
    await prepare(world)
    await world.allow("mail", f"read topic {TOPIC}", "read topic orders")
    await alter(world, "admin", NAMED | COPIES)
    assert await told(world) == ({}, [])
    await subscribe(world, "secret")
    assert await told(world) == ({("group", "work"): "User:mail"}, [])
    await world.allow("watcher", "describe cluster", "describe group *", f"describe topic {TOPIC}")
    assert (await told(world, "watcher"))[0] == {}
    await alter(world, "admin", NAMED, replaces=True)
    assert await told(world) == ({}, [])


@simulated()
async def test_queues_connectors_and_applications_are_reported_too(world):
    for topic in ("dead", "app.about", "app.offsets"):
        await world.admin.create_topic(topic, partitions=1)
    await world.admin.create_queue("jobs", topic="secret", dead_letters="dead")
    async with open_control(world.client_of("admin")) as log:
        await register(log, Definition(name="out", connector="sql", topic_pattern="s.*", dead_letters="dead"))
    about = json.dumps({"sources": ["secret"], "internal": {}, "dead_letters": "dead"}).encode()
    await (await world.producer("admin")).send_and_wait("app.about", about, key=b"topology")
    await world.allow("mail", "read topic dead")
    everything = [("queue", "jobs"), ("connector", "out"), ("application", "app")]
    assert await told(world) == (dict.fromkeys(everything, "User:mail"), [])

    await world.admin.add_acls(role_acls("operator", "User:op", {}, prefix=False, host="*"))
    await world.sleep(1)
    named, (warning,) = await told(world, "op")
    assert list(named) == everything[:1] and "app.about, __connect" in warning
    assert await world.audited(world.brokers[1], "authorization") == []

    await world.allow("mail", "read topic secret")
    assert await told(world) == ({}, [])


@simulated()
async def test_removing_a_right_that_dead_letters_are_written_with_gives_a_warning(world):
    await prepare(world)
    await world.allow("ann", f"write topic {TOPIC}", "read topic orders", "read topic secret")
    await alter(world, "ann", NAMED | COPIES)
    cluster, rules = Cluster(world.client_of("admin"), world.admin, print), await world.admin.list_acls()
    warned = {each.name: await consequences(cluster, rules, [each]) for each in rules}
    assert {name for name, warnings in warned.items() if warnings} == {TOPIC, "orders"}
    assert "share group work will stop, as they use the rights of User:ann" in warned[TOPIC][0]


@simulated()
async def test_an_operators_backup_looks_for_connectors_without_a_denial(world):
    await world.admin.create_topic("__connect", partitions=1)
    await (await world.producer("admin")).send_and_wait("__connect", b"value", key=b"key")
    await world.allow("op", "alter cluster", "describe topic *")
    assert await read_as_operator(world.client_of("op"), "__connect") == {}
    assert await world.audited(world.brokers[1], "authorization") == []
    await world.admin.add_acls([Acl("User:op", "read", "topic", "__connect", host="10.0.0.1")])
    await world.sleep(1)
    assert await read_as_operator(world.client_of("op"), "__connect") == {b"key": b"value"}
