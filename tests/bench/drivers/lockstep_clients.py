"""What the SDK's producer and consumer spend on a round of small batches, for lockstep.py.

usage: lockstep_clients.py BOOTSTRAP TOPIC

Each line of input holds a number of batches and a number of rounds. A round sends one record to each of that
many partitions of one leader, and ends when all are acknowledged and read. The answer is a line with the CPU
microseconds that the producer and the consumer used. Each has a thread of its own, whose clock leaves out the
other. This script also runs with the SDK of an earlier release.
"""

import asyncio
import queue
import sys
import threading
import time
from itertools import count, cycle, islice

from streamkeep import Admin, Consumer, Producer
from streamkeep_common.partitioning import KeyHashes

VALUE = b"v" * 500


async def keys_of_one_leader(bootstrap, topic):
    """Return a key for each partition that the first partition's leader leads."""
    async with Admin(bootstrap) as admin:
        partitions = (await admin.describe_topic(topic)).partitions
    wanted = {each.partition for each in partitions if each.leader == partitions[0].leader}
    hashes, keys, numbers = KeyHashes("murmur2"), {}, count()
    while len(keys) < len(wanted):
        key = b"%010d" % next(numbers)
        if (partition := hashes[key] % len(partitions)) in wanted:
            keys[partition] = key
    return list(keys.values())


async def consume(bootstrap, topic, wanted, spent_s):
    """Read as many records as each entry of `wanted` says, and then report this thread's CPU time."""
    async with Consumer(bootstrap) as consumer:
        await consumer.assign(await consumer.partitions_for(topic), start="latest")
        batches = aiter(consumer.batches())
        spent_s.put(time.thread_time())
        while left := wanted.get():
            while left:
                left -= len((await anext(batches)).values)
            spent_s.put(time.thread_time())


async def main(bootstrap, topic):
    keys = cycle(await keys_of_one_leader(bootstrap, topic))
    wanted, spent_s = queue.SimpleQueue(), queue.SimpleQueue()
    reading = threading.Thread(target=lambda: asyncio.run(consume(bootstrap, topic, wanted, spent_s)))
    reading.start()
    consumer_s = spent_s.get()
    async with Producer(bootstrap) as producer:
        for line in sys.stdin:
            batches, rounds = map(int, line.split())
            wanted.put(batches * rounds)
            began_s = time.thread_time()
            for _ in range(rounds):
                for each in [await producer.send(topic, VALUE, key=key) for key in islice(keys, batches)]:
                    await each
            producer_s = time.thread_time() - began_s
            before_s, consumer_s = consumer_s, spent_s.get()
            print(producer_s * 1e6, (consumer_s - before_s) * 1e6, flush=True)
    wanted.put(0)
    reading.join()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
