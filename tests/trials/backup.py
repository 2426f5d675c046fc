"""After every data directory is deleted, a restore from MinIO lets a Streams application, a queue and the SQL
sink finish with exact results.

    python -m tests.trials.backup [RECORDS]

At the backup, all three have unfinished input. The sink then gets ahead of the backup, as it would in life.
"""

import asyncio
import json
import os
import shutil
import sqlite3
import sys
import tempfile
from collections import Counter
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from streamkeep import Admin, Consumer, Producer, QueueConsumer
from tests.connectors.s3_server import S3Server
from tests.support.cli.program import STREAMCTL
from tests.support.ports import reserve_port
from tests.support.processes.cluster import Cluster
from tests.support.waiting import eventually

URL = "s3://archive/trial"
APP = """from streamkeep.streams import App

app = App("tally")
app.stream("events", value=dict).key_by(lambda event: event["word"]).count().to("counts")
"""
SINK = """name = "rows"
connector = "sql"
topics = ["events"]

[config]
url = "sqlite:///rows.db"
table = "events"
auto_create = true
mode = "insert"
"""


def word_of(number):
    return f"w{number * number % 101}"


def register_schema(port, kind):
    with closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        body = json.dumps({"schema": json.dumps(kind)})
        connection.request("POST", f"/subjects/{kind}/versions", body, {"Content-Type": "application/json"})
        return json.load(connection.getresponse())["id"]


class Site:
    """One cluster, and the applications that use it."""

    def __init__(self, home, cluster):
        self.home, self.bootstrap = home, cluster.bootstrap

    async def streamctl(self, *words):
        print("streamctl", *words, flush=True)
        process = await asyncio.create_subprocess_exec(
            *STREAMCTL, *words, "-b", self.bootstrap, cwd=self.home
        )
        assert await process.wait() == 0, f"{words} failed"

    async def produce(self, numbers):
        values = [json.dumps({"id": each, "word": word_of(each)}).encode() for each in numbers]
        async with Producer(self.bootstrap, transactional_id="source") as producer:
            for start in range(0, len(values), 1_000):
                async with producer.transaction() as transaction:
                    await transaction.send_many(
                        "events", values[start : start + 1_000], partition=start // 1_000 % 2
                    )

    async def run_streams_and_sink(self):
        await asyncio.gather(
            self.streamctl("streams", "run", "tally:app", "--until", "end"),
            self.streamctl("connect", "run", "--once", "sink.toml"),
        )

    async def work(self, count):
        """Finish `count` jobs, and return their ids."""
        done = []
        async with QueueConsumer(self.bootstrap, "events", queue="jobs") as queue, asyncio.timeout(120):
            while len(done) < count:
                jobs = await queue.take(min(500, count - len(done)))
                await asyncio.gather(*(each.ack() for each in jobs))
                done += [json.loads(each.value)["id"] for each in jobs]
        return done

    async def register(self, *kinds):
        """Start a registry, register a schema of each kind, and return their ids."""
        port = reserve_port()
        words = ("registry", "run", "--listen", f"127.0.0.1:{port}", "-b", self.bootstrap)
        process = await asyncio.create_subprocess_exec(*STREAMCTL, *words, cwd=self.home)

        async def ids():
            try:
                return [await asyncio.to_thread(register_schema, port, each) for each in kinds]
            except OSError as error:
                raise AssertionError(f"the registry does not answer: {error}") from None

        try:
            return await eventually(ids, 60)
        finally:
            process.terminate()
            await process.wait()

    async def counts(self):
        async with Consumer(self.bootstrap) as consumer:
            partitions = await consumer.partitions_for("counts")
            await consumer.assign(dict.fromkeys(partitions, "earliest"))
            records = consumer.records(until=await consumer.end_offsets(partitions))
            return {each.key.decode(): int(each.value) async for each in records}


def new_cluster(folder):
    """The brokers get the commands' options, and so the loopback endpoint."""
    flags = {"tier-options": os.environ["STREAMKEEP_TIER_OPTIONS"]}
    return Cluster(folder, brokers=3, broker_flags=flags)


async def before_the_loss(site, size):
    """Return the jobs that were finished before the backup."""
    await site.streamctl("tier", "enable", URL)
    await site.streamctl("topic", "create", "events", "--partitions", "2")
    await site.produce(range(size))
    await site.run_streams_and_sink()
    await site.produce(range(size, 2 * size))
    done = await site.work(size // 2)
    assert await site.register("int", "long") == [1, 2]
    await site.streamctl("backup", "create")
    assert await site.register("string") == [3]
    await site.produce(range(2 * size, 3 * size))  # These are lost, except in the sink's table.
    await site.run_streams_and_sink()
    return done


async def after_the_loss(site, size, done):
    await site.streamctl("tier", "enable", URL)
    await site.streamctl("backup", "restore", URL, "--yes")
    new_id, old_id = await site.register("double", "long")
    assert old_id == 2 and new_id > 3, f"the schemas have the ids {old_id} and {new_id}"
    await site.produce(range(3 * size, 4 * size))
    await site.run_streams_and_sink()
    kept = [*range(2 * size), *range(3 * size, 4 * size)]
    assert await site.counts() == Counter(map(word_of, kept)), "the counts are not exact"
    assert sorted(done + await site.work(len(kept) - len(done))) == kept, "a job was lost or repeated"
    async with Admin(site.bootstrap) as admin:
        assert await admin.list_queues() == ["jobs"]
    with closing(sqlite3.connect(site.home / "rows.db")) as database:
        rows = [each for (each,) in database.execute("select id from events order by id")]
    assert rows == list(range(4 * size)), "a row was lost or repeated"
    await site.streamctl("backup", "create")
    print(f"exact: the counts and jobs of {len(kept):,} records, and {len(rows):,} rows")


async def main(home, size):
    (home / "tally.py").write_text(APP)
    (home / "sink.toml").write_text(SINK)
    for each in ("old", "new"):
        (home / each).mkdir()
    async with new_cluster(home / "old") as cluster:
        done = await before_the_loss(Site(home, cluster), size)
    shutil.rmtree(home / "old")
    async with new_cluster(home / "new") as cluster:
        await after_the_loss(Site(home, cluster), size, done)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, S3Server(Path(folder) / "minio") as server:
        server.create_bucket("archive")
        for name in [each for each in os.environ if each.startswith(("AWS_", "GOOGLE_", "AZURE_"))]:
            del os.environ[name]
        os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"] = (
            server.access_key,
            server.secret_key,
        )
        os.environ["STREAMKEEP_TIER_OPTIONS"] = f"endpoint={server.endpoint},region=us-east-1"
        asyncio.run(main(Path(folder), int(sys.argv[1]) if sys.argv[1:] else 20_000))
