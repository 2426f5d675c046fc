"""Writes single records until its input ends: `python -m tests.trials.upgrade.writer KIND NAME ADDRESS`.

It prints the partition, offset and value of each acknowledged record, and fails if any is not acknowledged.
It runs with the last release's SDK too.
"""

import asyncio
import itertools
import select
import sys

from streamkeep import Producer
from streamkeep.errors import TransactionAbortedError

TOPIC, PARTITIONS = "orders", 12
PAUSE_S = 0.03


async def records(name):
    for number in itertools.count():
        if select.select([sys.stdin], [], [], 0)[0]:
            return
        yield number % PARTITIONS, f"{name}:{number}".encode()
        await asyncio.sleep(PAUSE_S)


def report(partition, offset, value):
    print(partition, offset, value.decode(), flush=True)


async def write_plainly(name, address):
    async def confirm(partition, value, delivery):
        report(partition, (await delivery).offset, value)

    async with Producer(address, linger_ms=0) as producer, asyncio.TaskGroup() as tasks:
        async for partition, value in records(name):
            tasks.create_task(
                confirm(partition, value, await producer.send(TOPIC, value, partition=partition))
            )


async def write_transactions(name, address):
    async with Producer(address, transactional_id=name) as producer:
        async for partition, value in records(name):
            try:
                async with producer.transaction() as transaction:
                    delivery = await transaction.send(TOPIC, value, partition=partition)
            except TransactionAbortedError:
                continue
            report(partition, (await delivery).offset, value)
            await asyncio.sleep(5 * PAUSE_S)


async def write_with_librdkafka(name, address):
    import confluent_kafka

    def confirm(error, message):
        if error is not None:
            raise confluent_kafka.KafkaException(error)
        report(message.partition(), message.offset(), message.value())

    settings = {"enable.idempotence": True, "linger.ms": 0, "reconnect.backoff.max.ms": 500, "log_level": 2}
    producer = confluent_kafka.Producer({"bootstrap.servers": address, **settings})
    async for partition, value in records(name):
        producer.produce(TOPIC, value, partition=partition, on_delivery=confirm)
        producer.poll(0)
    assert producer.flush(60) == 0, "some records were never acknowledged"


KINDS = {"plain": write_plainly, "transactions": write_transactions, "kafka": write_with_librdkafka}

if __name__ == "__main__":
    asyncio.run(KINDS[sys.argv[1]](*sys.argv[2:]))
