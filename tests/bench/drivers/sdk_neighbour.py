"""Reads a topic again and again, or writes one. `Neighbour` in neighbours.py describes its commands.

python sdk_neighbour.py read PARTITIONS RECORDS
python sdk_neighbour.py write VALUE_BYTES
"""

import asyncio
import sys
from collections import deque
from contextlib import suppress

from streamkeep import Consumer, Producer

AT_ONCE = 1_000


class Neighbour:
    def __init__(self):
        self._count = 0

    async def serve(self, work, *sizes):
        while line := await asyncio.to_thread(sys.stdin.readline):
            working = asyncio.create_task(work(self, *line.split(), *sizes))
            print(self._count, flush=True)
            while await asyncio.to_thread(sys.stdin.readline) == "count\n":
                if working.done():
                    working.result()
                print(self._count, flush=True)
            working.cancel()
            await asyncio.wait([working])
            print(self._count, flush=True)

    async def read(self, bootstrap, topic, partitions, records):
        while True:
            async with Consumer(bootstrap) as consumer:
                await consumer.assign({(topic, each): "earliest" for each in range(partitions)})
                end = self._count + records
                async for batch in consumer.batches():
                    self._count += len(batch.values)
                    if self._count >= end:
                        break

    async def write(self, bootstrap, topic, value_bytes):
        values, sent = [bytes(value_bytes)] * AT_ONCE, deque()
        async with Producer(bootstrap) as producer:
            with suppress(asyncio.CancelledError):  # so that the producer delivers what it has buffered
                while True:
                    sent.append(await producer.send_many(topic, values))
                    while sent and sent[0].done():
                        await sent.popleft()
                        self._count += AT_ONCE


if __name__ == "__main__":
    asyncio.run(Neighbour().serve(getattr(Neighbour, sys.argv[1]), *map(int, sys.argv[2:])))
