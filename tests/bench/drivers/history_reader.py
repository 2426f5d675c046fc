"""Reads a topic again and again. `Neighbour` in neighbours.py describes its commands.

python history_reader.py PARTITIONS RECORDS
"""

import asyncio
import sys

from streamkeep import Consumer


class Reader:
    def __init__(self, partitions, records):
        self._partitions, self._records, self._count = partitions, records, 0

    async def serve(self):
        while line := await asyncio.to_thread(sys.stdin.readline):
            reading = asyncio.create_task(self._read(*line.split()))
            print(self._count, flush=True)
            while await asyncio.to_thread(sys.stdin.readline) == "count\n":
                if reading.done():
                    reading.result()
                print(self._count, flush=True)
            reading.cancel()
            await asyncio.wait([reading])
            print(self._count, flush=True)

    async def _read(self, bootstrap, topic):
        while True:
            async with Consumer(bootstrap) as consumer:
                await consumer.assign({(topic, each): "earliest" for each in range(self._partitions)})
                end = self._count + self._records
                async for batch in consumer.batches():
                    self._count += len(batch.values)
                    if self._count >= end:
                        break


if __name__ == "__main__":
    asyncio.run(Reader(*map(int, sys.argv[1:])).serve())
