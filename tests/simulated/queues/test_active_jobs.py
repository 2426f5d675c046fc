"""The metrics by which an autoscaler sizes a queue's workers, as a scrape of the brokers shows them."""

import asyncio
from datetime import timedelta
from unittest.mock import Mock

from prometheus_client.parser import text_string_to_metric_families

from streamkeep import Producer
from streamkeep_broker import queue_metrics
from streamkeep_broker.groups.queues import dispatcher
from streamkeep_broker.services.lag_monitor import INTERVAL_S
from tests.simulated.queues.world import numbered, on_cluster

WAIT = timedelta(seconds=40)
WAIT_MS = 40_000


def reported(world, name="active", queue="q"):
    """Return the value from each broker that reports the queue."""
    cluster = world.cluster
    texts = [cluster.metrics[number].render() for number, each in cluster.brokers.items() if each.machine]
    prefix = f"streamkeep_queue_{name}_jobs".encode()
    lines = b"\n".join(line for text in texts for line in text.splitlines() if line.startswith(prefix))
    families = text_string_to_metric_families(lines.decode())
    return [each.value for family in families for each in family.samples if each.labels["queue"] == queue]


async def settles_at(world, active, *, later=0):
    """Let the host hear of new records, and check that it then keeps reporting these counts."""
    await asyncio.sleep(2)
    for _ in range(3):
        assert (reported(world), reported(world, "later")) == ([active], [later])
        await asyncio.sleep(1)


async def until_reported(world, values):
    """Scrape once a second until the brokers report these values."""
    async with asyncio.timeout(120):
        while reported(world) != values:
            await asyncio.sleep(1)


async def work_briefly(world, **options):
    """Run a worker, as an autoscaler would, and return the values of the jobs that it ran."""
    values = []

    async def handle(job):
        values.append(job.value)

    async with world.working(handle, **options):
        await asyncio.sleep(3)
    return values


def test_unread_and_running_jobs_count_until_they_are_finished():
    async def story(world):
        await world.admin.create_queue("q", "t")
        await settles_at(world, 0)
        for count in (5, 10):  # A host without workers fetches only the first batch.
            await world.send(numbered(5))
            await settles_at(world, count)
        async with world.consumer() as queue:
            jobs = await queue.take(3)
            await settles_at(world, 10)
            await jobs.ack()
            await settles_at(world, 10 - len(jobs))
        await work_briefly(world)
        await settles_at(world, 0)

    on_cluster(story, partitions=2)


def test_a_later_job_needs_a_worker_once_to_be_read_and_again_when_it_is_due_also_on_a_new_host():
    async def story(world):
        await world.admin.create_queue("q", "t")
        await world.send([b"job"], due=WAIT)
        sent_s = world.now_s()
        await settles_at(world, 1)
        assert await work_briefly(world) == []
        await settles_at(world, 0, later=1)
        world.cluster.brokers[await world.host()].kill()
        await until_reported(world, [0])
        await settles_at(world, 0, later=1)
        await until_reported(world, [1])
        assert abs(world.now_s() - sent_s - WAIT.total_seconds()) < 2
        await settles_at(world, 1)
        assert await work_briefly(world) == [b"job"]
        await settles_at(world, 0)

    on_cluster(story, nodes=3)


def test_delayed_jobs_count_again_once_their_delay_has_passed():
    async def story(world):
        await world.admin.create_queue("q", "t", delay_ms=WAIT_MS)
        await world.send(numbered(4))
        await settles_at(world, 4)
        assert await work_briefly(world, delay_ms=WAIT_MS) == []
        await settles_at(world, 0, later=4)
        await until_reported(world, [4])

    on_cluster(story)


def test_a_retry_does_not_count_during_its_backoff_and_nor_do_the_jobs_of_its_key():
    async def story(world):
        await world.send(numbered(5), keys=[b"key"] * 5)
        async with world.consumer(order="key") as queue:
            (job,) = await queue.take(5)
            await settles_at(world, 1)
            await job.retry(after_ms=WAIT_MS)
        await settles_at(world, 0, later=1)
        assert (await world.admin.describe_queue("q")).blocked == 4
        await until_reported(world, [1])

    on_cluster(story)


def test_a_paused_queue_counts_only_its_running_jobs():
    async def story(world):
        await world.send(numbered(1))
        async with world.consumer() as queue:
            jobs = await queue.take(1)
            await world.admin.pause_queue("q")
            await world.send(numbered(3))
            await settles_at(world, 1)
            await jobs.release()
        await settles_at(world, 0)
        await world.admin.resume_queue("q")
        await settles_at(world, 4)

    on_cluster(story)


def test_dead_letters_count_once_they_are_redriven():
    async def story(world):
        await world.send(numbered(1))
        async with world.consumer() as queue:
            await (await queue.take(1)).reject("bad")
        await settles_at(world, 0)
        await world.admin.redrive_queue("q")
        await settles_at(world, 1)

    on_cluster(story)


def test_an_open_transaction_does_not_count_and_an_ended_one_leaves_nothing_behind():
    async def story(world):
        await world.admin.create_queue("q", "t")
        async with Producer(world.client, transactional_id="p") as producer:
            for expected in ([], [b"job"]):
                transaction = await producer.begin_transaction()
                await transaction.send_and_wait("t", b"job")
                await settles_at(world, 0)
                await (transaction.commit() if expected else transaction.abort())
                await settles_at(world, 2)  # The record and its marker.
                assert await work_briefly(world) == expected
                await settles_at(world, 0)

    on_cluster(story)


def test_a_backlog_that_a_full_queue_does_not_read_needs_no_worker(monkeypatch):
    limits = dispatcher.Limits(ranges=5)
    monkeypatch.setattr(dispatcher, "Limits", lambda: limits)

    async def story(world):
        await world.admin.create_queue("q", "t", delay_ms=WAIT_MS)
        for _ in range(8):
            await world.send([b"job"])
            await asyncio.sleep(0.2)
        await work_briefly(world, delay_ms=WAIT_MS)
        await settles_at(world, 0, later=5)
        await until_reported(world, [5])

    on_cluster(story)


def test_no_host_reports_an_empty_queue_during_a_failover(monkeypatch):
    """A new host is checked whenever it decides anything, since a scrape may come at any moment."""
    seen, lease = [], dispatcher.Dispatcher.lease

    async def story(world):
        def check_and_lease(*arguments):
            seen.append(reported(world))
            return lease(*arguments)

        await world.admin.create_queue("q", "t")
        await world.send(numbered(7))
        await settles_at(world, 7)
        monkeypatch.setattr(dispatcher.Dispatcher, "lease", check_and_lease)
        world.cluster.brokers[await world.host()].kill()
        await until_reported(world, [7])

    on_cluster(story, nodes=3, partitions=3)
    assert [] in seen and [0] not in seen


def test_a_host_that_cannot_hear_a_leader_does_not_report_an_empty_queue():
    async def story(world):
        await world.admin.create_topic("lone", partitions=3, replication_factor=1)
        await world.admin.create_queue("q", "lone")
        await settles_at(world, 0)
        other = await world.host() % 3 + 1
        world.cluster.brokers[other].kill()
        await until_reported(world, [])
        await asyncio.sleep(10)
        assert (reported(world), reported(world, "later")) == ([], [0])
        await world.cluster.start_broker(other)
        await until_reported(world, [0])

    on_cluster(story, nodes=3)


def test_a_host_that_is_cut_off_and_replaced_stops_reporting_its_jobs_and_its_lag():
    async def story(world):
        await world.admin.create_queue("q", "t")
        await world.send(numbered(7))
        await settles_at(world, 7)
        cluster, host = world.cluster, await world.host()

        def has_lag():
            return b'streamkeep_group_lag_records{group="q"' in cluster.metrics[host].render()

        await asyncio.sleep(2 * INTERVAL_S)
        assert has_lag()
        for each in (*cluster.brokers.values(), *cluster.coordinators.values()):
            if each is not cluster.brokers[host]:
                cluster.simulation.fabric.cut_both(cluster.brokers[host].name, each.name)
        await asyncio.sleep(3 * INTERVAL_S)
        assert reported(world) == [7] and not has_lag()
        cluster.simulation.fabric.heal()
        await asyncio.sleep(3 * INTERVAL_S)
        await settles_at(world, 7)

    on_cluster(story, nodes=3)


def test_a_queue_that_is_beyond_the_limit_or_deleted_has_no_value(monkeypatch):
    monkeypatch.setattr(queue_metrics, "MAX_QUEUES", 1)

    async def story(world):
        await world.send(numbered(1))
        for name in "qr":
            await world.admin.create_queue(name, "t")
        await asyncio.sleep(2)
        assert sorted(reported(world, queue=name) for name in "qr") == [[], [1]]
        for name in "qr":
            await world.admin.delete_queue(name)
        assert [reported(world, kind, name) for name in "qr" for kind in ("active", "later")] == [[]] * 4

    on_cluster(story)


def test_a_broker_warns_once_that_it_leaves_queues_out(monkeypatch):
    monkeypatch.setattr(queue_metrics, "MAX_QUEUES", 1)
    monkeypatch.setattr(queue_metrics, "_logger", logger := Mock())

    async def story(world):
        for count, name in enumerate("qrs"):
            await world.admin.create_queue(name, "t")
            reported(world)
            assert logger.warning.call_count == min(count, 1)

    on_cluster(story)
