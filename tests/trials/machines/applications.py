"""A queue with delayed jobs, and a Streams application that counts how often it sees each of the SDK's items.

The program reports as the network trial's clients do, and ends if a job is early or an item counts twice.
"""

import asyncio
import sys
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path

from streamkeep import Client, Consumer, Producer, QueueConsumer, StreamkeepError
from streamkeep.streams import App
from tests.trials.network.clients.protocol import complain, item_of, report
from tests.trials.network.clients.sdk import admin_tls
from tests.trials.network.history import PACE_S

JOBS, COUNTS = "later", "counts"
DELAY = timedelta(seconds=3)

app = App("tally")
app.stream("sdk", value=str).key_by(lambda value: value.partition(" ")[0]).count().to(COUNTS)


async def send_jobs(producer):
    for number in count():
        due = datetime.now(UTC) + DELAY
        try:
            await producer.send_job(JOBS, f"0.{number} {int(due.timestamp())}".encode(), due=due)
            report("write", 0, f"0.{number}")
        except StreamkeepError as error:
            complain(JOBS, error)
        await asyncio.sleep(PACE_S)


async def handle(job):
    if datetime.now(UTC).timestamp() < int(job.value.split()[1]):
        sys.exit(f"job {item_of(job.value)} ran early")
    report("job", f"remind/{JOBS}:0", item_of(job.value))


async def run_queue(client):
    async with Producer(client) as producer, QueueConsumer(client, JOBS, queue="remind") as consumer:
        await asyncio.gather(send_jobs(producer), consumer.run(handle, concurrency=4))


async def read_counts(client):
    async with Consumer(client) as consumer:
        await consumer.assign(await consumer.partitions_for(COUNTS), start="earliest")
        async for record in consumer:
            item = record.key.decode()
            assert record.value == b"1", f"{item} has the count {record.value}"
            report("read", f"tally/sdk:{item.partition('.')[0]}", item)


async def main(name, bootstrap, certificates):
    async with Client(bootstrap, tls=admin_tls(Path(certificates))) as client:
        await (run_queue if name == JOBS else read_counts)(client)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
