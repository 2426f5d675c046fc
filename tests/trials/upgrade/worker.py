"""Works on a queue until its input ends: `python -m tests.trials.upgrade.worker ADDRESS`.

It prints the partition, offset and value of each job that it runs. It runs with the last release's SDK too.
"""

import asyncio
import sys

from streamkeep import QueueConsumer
from tests.trials.upgrade.writer import TOPIC, report

QUEUE = "shipping"


async def ship(job):
    report(job.partition, job.offset, job.value)


async def work(address):
    async with QueueConsumer(address, TOPIC, queue=QUEUE) as queue:
        asyncio.get_running_loop().add_reader(sys.stdin, queue.stop)
        await queue.run(ship, concurrency=2)


if __name__ == "__main__":
    asyncio.run(work(sys.argv[1]))
