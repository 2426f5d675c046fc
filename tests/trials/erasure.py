"""After the steps of "Erasing a person's data", no file or object has the person's data, and all other rows
are intact.

    python -m tests.trials.erasure

A marker in a customer's row reaches changelogs, a repartition topic, state files, a dead letter, journals, a
backup and its copy, a mirror, and the buckets of both clusters. The page's commands are run as printed, but
with short times. Nothing is compressed, so the verdict is a search for the marker's bytes.
"""

import asyncio
import json
import re
import secrets
import sys
import tempfile
import textwrap
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path

from streamkeep import Consumer, Producer, QueueConsumer
from streamkeep_common.tasks import cancel_and_wait
from tests.support.documents import ROOT
from tests.support.processes.cluster import Cluster
from tests.support.waiting import eventually

PAGE = ROOT / "docs/operations/erasure.md"
LAG_S, UPLOAD_S, CHECK_S, DELAY_S = 3, 2, 1, 20
LOGS_S = LAG_S + 3 * CHECK_S + UPLOAD_S
BUCKETS_S = 2 * DELAY_S + DELAY_S // 2
"""The sweep runs twice in each delete delay, if that is sooner than every six hours."""
SLACK_S = 180
"""How much a busy machine may add to a deadline. Compaction runs at a low priority."""
LEAVER, REGULAR = "c-42", "c-0"
BROKER_FLAGS = {"compaction-check-ms": f"{CHECK_S}s", "retention-check-ms": f"{CHECK_S}s"}
JOURNAL_BYTES = "16MiB"
APP = """from streamkeep.streams import App

app = App("crm", store="sqlite")
customers = app.table("customers", key=str, value=dict)
customers.map(lambda row: row | {"seats": 1}).to("labels")
visits = app.stream("visits", key=str, value=dict)
visits.join(customers, lambda visit, customer: visit, name="greet").to("greetings")
by_plan = customers.changes().filter(lambda row: row is not None).key_by(lambda row: row["plan"])
by_plan.fold(int, lambda changes, row: changes + 1, name="by-plan")
"""
PLACES = {
    "a log": "east/broker-*/customers-*/*",
    "a changelog": "east/broker-*/crm.*.state-*/*",
    "a join's history": "east/broker-*/crm.greet*.state-*/*",
    "a repartition topic": "east/broker-*/crm.*.keyed-*/*",
    "a dead letter": "east/broker-*/welcome.dead-*/*",
    "a journal": "east/broker-*/journal",
    "a state file": ".streamkeep-state/**/*",
    "the bucket": "bucket/*/crm.*.state-*/**/*",
    "a mirror": "west/broker-*/crm.*.state-*/*",
    "the mirror's bucket": "west-bucket/*/customers-*/**/*",
}


def commands_of_page(home, standby):
    """Return the page's blocks of commands, with short times, and this trial's paths and standby cluster."""
    text = PAGE.read_text().replace("=1d", f"={LAG_S}s").replace("/mnt/", f"{home}/")
    text = text.replace("standby:7101", standby)
    return [textwrap.dedent(each) for each in re.findall(r"```sh\n(.*?) *```", text, re.DOTALL)]


async def table_of(bootstrap, topic):
    async with Consumer(bootstrap) as consumer:
        partitions = await consumer.partitions_for(topic)
        await consumer.assign(dict.fromkeys(partitions, "earliest"))
        records = consumer.records(until=await consumer.end_offsets(partitions))
        rows = {each.key.decode(): each.value async for each in records}
    return {key: json.loads(value) for key, value in rows.items() if value is not None}


class Trial:
    def __init__(self, home, east, west):
        self.home, self.east, self.west = home, east, west
        self.marker = secrets.token_hex(16)
        self.rows = {f"c-{each}": {"address": f"{each} High Street", "plan": "gold"} for each in range(100)}
        self.rows[LEAVER]["address"] = self.marker

    async def start(self, script, cluster=None):
        variables = {
            "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin",
            "HOME": str(self.home),
            "STREAMKEEP_BOOTSTRAP": (cluster or self.east).bootstrap,
        }
        return await asyncio.create_subprocess_exec(
            "bash", "-e", "-o", "pipefail", "-c", script, cwd=self.home, env=variables
        )

    async def run(self, script, cluster=None):
        print(textwrap.indent(script.strip(), "$ "), flush=True)
        assert await (await self.start(script, cluster)).wait() == 0, f"this failed: {script}"

    @asynccontextmanager
    async def running(self, command):
        process = await self.start(f"exec {command}")
        try:
            yield
            assert process.returncode is None, f"{command} has ended"
        finally:
            if process.returncode is None:
                process.terminate()
            await process.wait()

    def files_with_marker(self, *patterns):
        found, paths = [], None
        while paths is None:
            with suppress(FileNotFoundError):  # a broker has removed a directory during the walk
                paths = [each for pattern in patterns for each in self.home.glob(pattern)]
        for path in paths:
            with suppress(FileNotFoundError, IsADirectoryError):
                if self.marker.encode() in path.read_bytes():
                    found.append(str(path.relative_to(self.home)))
        return found

    async def wait_until_gone(self, what, deadline_s, *patterns):
        now_s = asyncio.get_running_loop().time
        began_s = now_s()
        while found := await asyncio.to_thread(self.files_with_marker, *patterns):
            assert now_s() - began_s < deadline_s + SLACK_S, f"the marker is still in {found}"
            await asyncio.sleep(1)
        print(f"gone from {what} after {now_s() - began_s:.0f} s; the deadline is {deadline_s} s", flush=True)

    async def set_up(self):
        for cluster, bucket in ((self.east, "bucket"), (self.west, "west-bucket")):
            await self.run(
                f"mkdir {bucket}\nstreamctl tier enable file://$PWD/{bucket} --delete-delay {DELAY_S}s\n"
                f"streamctl cluster defaults --set tier=on --set tier_upload_ms={UPLOAD_S}s",
                cluster,
            )
        await self.run(
            "mkdir vault new-vault\nstreamctl topic create visits --partitions 1\n"
            "streamctl topic create customers --partitions 1 --set cleanup_policy=compact"
        )
        (self.home / "crm.py").write_text(APP)
        (self.home / "dr.toml").write_text(
            f'name = "dr"\nsource = "{self.east.bootstrap}"\ndestination = "{self.west.bootstrap}"\n'
            'topics = ["*"]\n'
        )
        async with Producer(self.east.bootstrap, compression="none") as producer:
            for key, row in self.rows.items():
                await producer.send("customers", json.dumps(row).encode(), key=key.encode())
        async with QueueConsumer(self.east.bootstrap, "customers", queue="welcome") as queue:
            for _ in self.rows:
                (job,) = await queue.take(1)
                await (job.reject("no such street") if job.key == LEAVER.encode() else job.ack())

    async def write_lightly(self):
        async with Producer(self.east.bootstrap) as producer:
            for number in count():
                await producer.send("visits", b'{"page": %d}' % number, key=REGULAR.encode())
                await producer.send(
                    "customers", json.dumps(self.rows[REGULAR]).encode(), key=REGULAR.encode()
                )
                await asyncio.sleep(1)

    async def spread(self):
        async def has_reached(place):
            assert self.files_with_marker(PLACES[place]), f"the marker has not reached {place}"

        for place in PLACES:
            await eventually(partial(has_reached, place))
        await self.run("streamctl backup create\nstreamctl backup copy file://$PWD/bucket file://$PWD/vault")
        assert self.files_with_marker("vault/**/*")
        print(f"the marker is in {', '.join(PLACES)} and a backup")

    async def clear_journals(self):
        for cluster in (self.east, self.west):
            for broker in cluster.brokers.values():
                for size in ("0", JOURNAL_BYTES):
                    await broker.stop()
                    broker.flags["journal-bytes"] = size
                    await cluster.start(broker)

    async def erase(self):
        deadline, tombstone, letters, state, backups = commands_of_page(self.home, self.west.bootstrap)
        application = "streamctl streams run crm:app"
        async with self.running(application):
            await self.spread()
            for block in (deadline, tombstone, letters):
                await self.run(block)
            logs = [f"*/broker-*/{each}-*/*" for each in ("customers", "labels", "crm.customers*")]
            await self.wait_until_gone("the tables' logs", LOGS_S, *logs)
        await self.run(state)
        async with self.running(application):
            await self.wait_until_gone("all logs", LOGS_S, "*/broker-*/*/*")
            await self.clear_journals()
            await self.run(backups)
            await self.wait_until_gone("the buckets", BUCKETS_S, "*bucket/**/*")

    async def judge(self):
        found = self.files_with_marker("**/*")
        assert not found, f"the marker is in {found}"
        others = {key: row for key, row in self.rows.items() if key != LEAVER}
        labels = {key: row | {"seats": 1} for key, row in others.items()}
        await self.run(
            "streamctl backup verify file://$PWD/new-vault\n"
            "streamctl backup restore file://$PWD/new-vault --topic customers --as restored --yes"
        )
        assert await table_of(self.east.bootstrap, "restored") == others, "the backup has other rows"
        for cluster in (self.east, self.west):
            assert await table_of(cluster.bootstrap, "customers") == others, "a row has changed"
            assert await table_of(cluster.bootstrap, "labels") == labels, "a result has changed"
        files = sum(each.is_file() for each in self.home.rglob("*"))
        print(f"erased: the marker is in none of {files} files, and {len(others)} other rows are intact")


async def main(home):
    async with AsyncExitStack() as stack:
        clusters = []
        for name, brokers in (("east", 2), ("west", 1)):
            (home / name).mkdir()
            flags = BROKER_FLAGS | {"journal-bytes": JOURNAL_BYTES}
            clusters.append(
                await stack.enter_async_context(Cluster(home / name, brokers=brokers, broker_flags=flags))
            )
        trial = Trial(home, *clusters)
        await trial.set_up()
        await stack.enter_async_context(trial.running("streamctl mirror run dr.toml"))
        traffic = asyncio.create_task(trial.write_lightly())
        stack.push_async_callback(cancel_and_wait, traffic)
        await trial.erase()
        await trial.judge()
        assert not traffic.done(), f"the traffic has ended: {traffic.exception()}"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(main(Path(folder)))
