"""What ACLs hide from a user is not shown as nothing, and no hidden name is revealed."""

from datetime import timedelta
from unittest.mock import AsyncMock, patch

import pytest

from streamctl.cluster import Cluster
from streamctl.commands.acl.roles import role_acls
from streamctl.reports import affected_jobs
from streamctl.reports.applications import list_applications
from streamctl.reports.groups import describe_group
from streamctl.reports.links import list_links
from streamctl.reports.queues import dead_letters, list_queues
from streamctl.reports.schedules import readable_schedules, visible_topics
from streamkeep import Admin, QueueConsumer, Schedule, TopicPartition
from streamkeep.connect.context import Context
from streamkeep.connect.control.topics import OFFSETS_TOPIC
from streamkeep.errors import InvalidRequestError, UnknownTopicError
from tests.integration.authorization.world import simulated


def cluster_of(world, user):
    warnings = []
    return Cluster(client := world.client_of(user), Admin(client), warn=warnings.append), warnings


@simulated()
async def test_a_preview_names_every_reader_in_retain_for_and_no_other_hidden_one(world):
    await world.admin.create_topic("t", partitions=1, settings={"retain_for": "own,accounting"})
    await world.fill("t", 5)
    await world.admin.alter_group_offsets("own", {("t", 0): 2})
    for queue in ("accounting", "unnamed"):
        await world.admin.create_queue(queue, "t")
    await world.allow("shop", "all topic t", "describe group own")
    cluster, _ = cluster_of(world, "shop")
    for (warning,) in (
        await affected_jobs.topic_deletion_warnings(cluster, ["t"]),
        await affected_jobs.record_deletion_warnings(cluster, {TopicPartition("t", 0): 5}),
    ):
        assert "own (3 unread records)" in warning and "accounting (progress unknown)" in warning
        assert "unnamed" not in warning


@simulated()
async def test_a_queue_whose_topic_is_hidden_is_named_in_lists_and_previews(world):
    await world.admin.create_queue("q", "secret", dead_letters="orders")
    await world.allow("ann", "all group q", "all topic orders")
    cluster, warnings = cluster_of(world, "ann")
    assert await list_queues(cluster) == []
    warnings += await affected_jobs.group_deletion_warnings(cluster, ["q"])
    warnings += await affected_jobs.topic_deletion_warnings(cluster, ["orders"])
    assert [each.rstrip(".").endswith(": q") for each in warnings] == [True] * 3
    assert "secret" not in str(warnings)


@simulated()
async def test_hidden_dead_letters_are_an_error_and_absent_ones_are_none(world):
    await world.fill("orders")
    await world.admin.create_queue("q", "orders")
    await world.allow("ann", "read group q", "read topic orders")
    cluster, _ = cluster_of(world, "ann")
    calls = (
        cluster.admin.redrive_queue,
        cluster.admin.discard_dead_letters,
        lambda q: dead_letters(cluster, q, 9),
    )
    assert [await each("q") for each in calls] == [0, 0, []]
    async with QueueConsumer(world.client_of("admin"), "orders", queue="q") as queue:
        await (await queue.take()).reject()
    await world.sleep(3)
    for each in calls:
        with pytest.raises(UnknownTopicError, match=r"q\.dead is hidden"):
            await each("q")
    await world.allow("ann", "read topic q.dead", "write topic q.dead")
    assert await cluster.admin.redrive_queue("q") == 1


@simulated()
async def test_hidden_schedules_get_the_same_words_as_absent_ones_which_name_both_causes(world):
    schedules = [Schedule("beat", b"", every=timedelta(days=1))]
    async with QueueConsumer(world.client_of("admin"), "orders", queue="q", schedules=schedules):
        pass
    await world.admin.create_queue("r", "orders")
    await world.allow("ann", "read group q", "read group r", "read topic orders")
    cluster, warnings = cluster_of(world, "ann")
    for queue in ("q", "r"):
        with patch("streamkeep.schedules.administration._logger") as logger:
            assert await cluster.admin.list_schedules(queue) == []
        assert logger.warning.call_args.args[1] == f"{queue}.schedules"
        with pytest.raises(InvalidRequestError, match=rf"'{queue}\.schedules' does not exist, or ACLs hide"):
            await cluster.admin.delete_schedule(queue, "beat")
    assert await readable_schedules(cluster, ["q", "r"], await visible_topics(cluster)) == []
    assert warnings == ["Schedules are left out if ACLs hide q.schedules, r.schedules from you."]
    with pytest.raises(InvalidRequestError, match="has no schedule"):
        await world.admin.delete_schedule("r", "beat")


@simulated()
async def test_lists_of_links_and_applications_warn_only_those_from_whom_topics_may_be_hidden(world):
    await world.admin.alter_group_offsets("g", {("orders", 0): 0})  # It creates an internal topic.
    await world.admin.add_acls(role_acls("monitor", "User:monitor", {}, prefix=False, host="*"))
    await world.allow("ann", "read topic orders")
    await world.allow("bob", "read topic orders", "describe cluster")
    for user, count in {"admin": 0, "monitor": 0, "ann": 2, "bob": 2}.items():
        cluster, warnings = cluster_of(world, user)
        assert await list_links(cluster) == await list_applications(cluster) == []
        assert len(warnings) == count


@simulated()
async def test_a_group_whose_topics_are_all_hidden_does_not_seem_to_have_no_lag(world):
    await world.admin.alter_group_offsets("g", {("secret", 0): 0})
    await world.allow("ann", "describe group g")
    cluster, warnings = cluster_of(world, "ann")
    assert not (await describe_group(cluster, "g")).partitions
    assert warnings == ["The group's partitions are left out if ACLs hide their topics from you."]


@simulated()
async def test_the_check_of_a_postgresql_source_says_when_it_cannot_read_the_stored_offset(world):
    postgres = pytest.importorskip("streamkeep.connect.connectors.postgres.source").Postgres
    await world.admin.create_topic(OFFSETS_TOPIC, partitions=1)
    await world.fill(OFFSETS_TOPIC)
    await world.allow("blind", "read topic orders")
    await world.allow("viewer", f"describe topic {OFFSETS_TOPIC}")
    for user, count in {"admin": 0, "blind": 1, "viewer": 1}.items():
        source = postgres(dsn="dbname=shop", tables=["public.orders"])
        source.context = Context(name="shop", id="0" * 16, client=world.client_of(user), notices=AsyncMock())
        assert await source._stored_offset(wait=False) is None
        assert source.context.notices.post.await_count == count
