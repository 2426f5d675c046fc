"""The SDK writes, reads in groups, commits, works off queues and runs transactions."""

import asyncio
import logging
import sys
from itertools import count
from pathlib import Path

from streamkeep import Client, Consumer, Producer, QueueConsumer, StreamkeepError, Tls
from tests.trials.network.clients.protocol import complain, item_of, report, value_of
from tests.trials.network.history import PACE_S, PARTITIONS, topics_of

PLAIN, TRANSACTIONAL = topics_of("sdk")


def admin_tls(folder):
    return Tls(
        ca_file=folder / "ca.crt", certificate_file=folder / "admin.crt", key_file=folder / "admin.key"
    )


async def write(producer, partition):
    for number in count():
        item = f"{partition}.{number}"
        try:
            await producer.send_and_wait(PLAIN, value_of(item), partition=partition)
            report("write", partition, item)
        except StreamkeepError as error:
            complain(partition, error)
        await asyncio.sleep(PACE_S)


async def transact(client, writer, name):
    async with Producer(client, transactional_id=name) as producer:
        for number in count():
            item = f"{writer}.{number}"
            try:
                async with producer.transaction() as transaction:
                    for partition in range(PARTITIONS):
                        await transaction.send(TRANSACTIONAL, value_of(item), partition=partition)
                report("transaction", name, item)
            except StreamkeepError as error:
                complain(name, error)
            await asyncio.sleep(PACE_S)


async def read(client, group):
    async with Consumer(client, group=group) as consumer:
        await consumer.subscribe([PLAIN, TRANSACTIONAL])
        while True:
            for batch in await consumer.next_batches():
                for record in batch.records():
                    report("read", f"{group}/{record.topic}:{record.partition}", item_of(record.value))
            try:
                await consumer.commit()
                report("commit", group)
            except StreamkeepError as error:
                complain(group, error)
            await asyncio.sleep(PACE_S / 2)


async def work(client, queue):
    async def handle(job):
        report("job", f"{queue}/{PLAIN}:{job.partition}", item_of(job.value))

    async with QueueConsumer(client, PLAIN, queue=queue) as consumer:
        await consumer.run(handle, concurrency=4)


async def main(bootstrap, certificates, groups, transactional_ids, queues):
    async with (
        Client(bootstrap, tls=admin_tls(Path(certificates))) as client,
        Producer(client) as producer,
    ):
        await asyncio.gather(
            *(write(producer, partition) for partition in range(PARTITIONS)),
            *(transact(client, *each) for each in enumerate(transactional_ids.split(","))),
            *(read(client, group) for group in groups.split(",")),
            *(work(client, queue) for queue in queues.split(",")),
        )


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s %(message)s")
    asyncio.run(main(*sys.argv[1:]))
