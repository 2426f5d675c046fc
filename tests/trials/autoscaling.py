"""`make trial NAME=autoscaling`: the examples of deploy/keda, with a real Prometheus and three brokers.

The queries and programs are the examples' own. The trial takes KEDA's place: it evaluates the queries, starts
the programs, and stops them with SIGTERM. A query remembers a minute, so the trial takes about four.
"""

import asyncio
import os
import shutil
import sys
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from datetime import timedelta

from streamkeep import Admin, Producer
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.integration.prometheus import Prometheus
from tests.integration.test_monitoring import serve_metrics
from tests.support.processes.cluster import Cluster
from tests.support.waiting import DEADLINE_S, eventually
from tests.trials.mirroring.regions import run_trial
from tests.unit.deploy.keda import EXAMPLES, NAMESPACE, container_of, example, query_of

QUEUE, GROUP = "billing", "audit"
LATER_S = 100
LONG_JOB_S = 60
"""Beyond Kubernetes' default grace period, also after a failover."""
CONCURRENCY = 8


def now_s():
    return asyncio.get_running_loop().time()


class Scene:
    def __init__(self, cluster, prometheus, admin, producer, checks):
        self.cluster, self.prometheus, self.admin, self.producer = cluster, prometheus, admin, producer
        self.checks = checks

    async def value(self, name):
        """Return the result of the example's query, or None. KEDA refuses several series."""
        found = await self.prometheus.query(query_of(name))
        assert len(found) <= 1, found
        return float(found[0]["value"][1]) if found else None

    async def reaches(self, name, expected, when):
        with suppress(TimeoutError):
            async with asyncio.timeout(DEADLINE_S):
                while await self.value(name) != expected:
                    await asyncio.sleep(0.2)
        value = await self.value(name)
        self.checks.expect(value == expected, f"{name}: {value} {when}")

    @asynccontextmanager
    async def staying(self, name, allowed, when):
        """Check that the query has no other result during the block."""
        values = []

        async def watch():
            while True:
                values.append(await self.value(name))
                await asyncio.sleep(0.2)

        watching = asyncio.create_task(watch())
        try:
            yield
            assert not watching.done(), watching.exception()
        finally:
            await cancel_and_wait(watching)
        holds = values and set(values) <= allowed
        self.checks.expect(holds, f"{name}: {set(values)} in {len(values)} polls {when}")

    @asynccontextmanager
    async def pod(self, name):
        """Run the example's command, and stop it as Kubernetes does. The list then has what it printed."""
        _, *arguments = container_of(name)["command"]
        environment, lines = os.environ | {"BOOTSTRAP": self.cluster.bootstrap}, []
        process = await asyncio.create_subprocess_exec(
            sys.executable, *arguments, cwd=EXAMPLES, env=environment, stdout=asyncio.subprocess.PIPE
        )
        output = asyncio.create_task(process.stdout.read())
        try:
            yield lines
            process.terminate()
            grace_s = example(name)[0]["spec"]["template"]["spec"]["terminationGracePeriodSeconds"]
            assert await asyncio.wait_for(process.wait(), grace_s) == 0
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            lines += (await output).splitlines()

    async def queue_has(self, **counts):
        async def check():
            info = await self.admin.describe_queue(QUEUE)
            assert {name: getattr(info, name) for name in counts} == counts
            return info

        return await eventually(check)

    async def replace_host(self, group, series):
        """Kill the group's host, wait until another broker reports the series, and restart it."""
        partition = (await self.admin.describe_topic(OFFSETS_TOPIC)).partitions[partition_of_group(group)]
        await (host := self.cluster.brokers[partition.leader]).kill()
        await self.prometheus.until_data(f'{series} unless on (instance) up{{instance="{host.name}"}}')
        await self.cluster.start(host)
        await self.admin.wait_until_in_sync(OFFSETS_TOPIC, "invoices", "orders", timeout_ms=DEADLINE_S * 1000)


async def a_new_queue_and_a_later_job(scene):
    await scene.reaches("queue", None, "before the queue exists, so that the fallback starts a worker")
    async with scene.pod("queue"):
        await scene.reaches("queue", 0, "once that worker has created it")
    await scene.producer.send_and_wait("invoices", b"0", due=timedelta(seconds=LATER_S))
    due_s = now_s() + LATER_S
    await scene.reaches("queue", 1, "for a later job that no worker has seen")
    async with scene.pod("queue"):
        await scene.queue_has(backlog=0, leased=0, waiting=1)
    await scene.reaches("queue", 0, "once a worker has postponed it")
    async with scene.staying("queue", {0}, "while it waits without workers"):
        await asyncio.sleep(due_s - now_s() - 2)
    await scene.reaches("queue", 1, "when it is due")


async def long_jobs(scene):
    count = CONCURRENCY + 4
    await (await scene.producer.send_many("invoices", [b"%d" % LONG_JOB_S] * count))
    await scene.reaches("queue", count + 1, f"after {count} more jobs")
    async with scene.staying("queue", {count + 1}, "while the host dies without workers"):
        await scene.replace_host(QUEUE, f"streamkeep_queue_active_jobs == {count + 1}")
    async with scene.pod("queue") as billed:
        await scene.queue_has(acknowledged=1, leased=CONCURRENCY)
        async with scene.staying("queue", {count, count + 1}, "while jobs run and the host dies"):
            await scene.replace_host(QUEUE, f"streamkeep_queue_active_jobs == {count}")
        stopped_s = now_s()
    info = await scene.queue_has(leased=0)
    scene.checks.expect(
        len(set(billed)) == len(billed) == info.acknowledged >= CONCURRENCY + 1,
        f"queue: after SIGTERM, the worker ran for {now_s() - stopped_s:.0f} s: {len(billed)} jobs ran, "
        f"{info.acknowledged} are acknowledged",
    )
    await scene.admin.pause_queue(QUEUE)
    await scene.reaches("queue", 0, "once it is paused")
    await scene.admin.resume_queue(QUEUE)
    await scene.reaches("queue", count + 1 - len(billed), "for the remaining jobs once it is resumed")


async def a_new_group(scene):
    await scene.reaches("group", None, "before the group exists")
    async with scene.pod("group"):
        await scene.reaches("group", 0, "with a consumer and no commit")
        await send_orders(scene, 60)
        await committed(scene, 60)


async def a_lagging_group(scene):
    await send_orders(scene, 3_000)
    await scene.reaches("group", 3_000, "after 3,000 records")
    async with scene.staying("group", {3_000}, "while the host dies"):
        await scene.replace_host(GROUP, f'streamkeep_group_lag_records{{group="{GROUP}"}} == 3000')


async def a_group_that_catches_up(scene):
    async with scene.pod("group") as audited:
        await scene.reaches("group", 0, "once a consumer has caught up")
    scene.checks.expect(
        len(set(audited)) == len(audited) == 3_000, f"group: {len(audited)} records were read"
    )


async def send_orders(scene, count):
    await (await scene.producer.send_many("orders", [b"x"] * count, keys=[b"%d" % n for n in range(count)]))


async def committed(scene, count):
    async def check():
        offsets = (await scene.admin.list_group_offsets([GROUP])).succeeded.get(GROUP, {})
        assert sum(each.offset for each in offsets.values()) == count

    await eventually(check)


async def trial(folder, checks):
    cluster = Cluster(folder, brokers=3)
    prometheus = Prometheus(folder, serve_metrics(cluster), NAMESPACE)
    async with AsyncExitStack() as stack:
        for each in (cluster, prometheus):
            await stack.enter_async_context(each)
        admin = await stack.enter_async_context(Admin(cluster.bootstrap))
        producer = await stack.enter_async_context(Producer(cluster.bootstrap))
        await admin.create_topic("invoices", partitions=1, replication_factor=3)
        await admin.create_topic("orders", partitions=6, replication_factor=3)
        await prometheus.until_data("count(up == 1) == 4")
        scene = Scene(cluster, prometheus, admin, producer, checks)
        await asyncio.gather(a_new_queue_and_a_later_job(scene), a_new_group(scene))
        await a_lagging_group(scene)
        await asyncio.gather(long_jobs(scene), a_group_that_catches_up(scene))


if __name__ == "__main__":
    if not shutil.which("prometheus"):
        sys.exit("this trial needs Prometheus (Debian: apt install prometheus)")
    run_trial(trial)
