"""Runs in a pod beside the cluster: load.py BOOTSTRAP TOPIC. Writes a record each 5 ms, reads all of them,
and tells each time for which one of the two stood still. When /tmp/end is there it writes no more, waits
for what is on its way, reads the topic once more, and says what was lost. It logs in as streamctl would.
"""

import asyncio
import json
import logging
import os
import sys
from pathlib import Path

from streamkeep import Consumer, Producer
from streamkeep.security import ClientSecurity
from streamkeep_common.seams.real.clock import RealClock

INTERVAL_S = 0.005
STALL_S = 0.2
"""Shorter ones are not told."""
DRAIN_S = 30.0
DELIVERY_TIMEOUT_MS = 480_000
"""Longer than any stall that the trials allow."""
END = Path("/tmp/end")
SECURITY = ClientSecurity.from_environment(os.environ)
LOGIN = {"tls": SECURITY.tls, "credentials": SECURITY.credentials}
CLOCK = RealClock()


def now() -> float:
    """Seconds since 1970, which the trials compare with their own."""
    return CLOCK.now_ms() / 1000


def is_over() -> bool:
    return END.exists()


def tell(**what: object) -> None:
    print(json.dumps({"at": now(), **what}), flush=True)


class Pace:
    """Of a kind of event that should never pause for long."""

    def __init__(self, kind: str) -> None:
        self._kind = kind
        self._last = now()

    def event(self) -> None:
        since, self._last = self._last, now()
        if self._last - since >= STALL_S:
            tell(stall=self._kind, seconds=round(self._last - since, 3), since=since)


class Load:
    def __init__(self) -> None:
        self.sent = 0
        self.acked: set[int] = set()
        self.seen: set[int] = set()
        self.failed: list[str] = []
        self.duplicates = 0
        self._written = Pace("write")
        self._read = Pace("read")

    async def write(self, producer: Producer, topic: str) -> None:
        tasks: set[asyncio.Task[None]] = set()
        due = CLOCK.monotonic()
        while not is_over():
            task = asyncio.create_task(self._write_one(producer, topic, self.sent))
            tasks.add(task)
            task.add_done_callback(tasks.discard)
            self.sent += 1
            due += INTERVAL_S
            await asyncio.sleep(max(0.0, due - CLOCK.monotonic()))
        await asyncio.gather(*tasks)

    async def _write_one(self, producer: Producer, topic: str, number: int) -> None:
        try:
            await (await producer.send(topic, str(number).encode(), key=str(number % 97).encode()))
        except Exception as error:  # whatever it is: it must not have happened
            self.failed.append(f"{type(error).__name__}: {error}")
            tell(failed=number, error=self.failed[-1])
        else:
            self.acked.add(number)
            self._written.event()

    async def read(self, consumer: Consumer) -> None:
        async for record in consumer:
            number = int(record.value or b"")
            self.duplicates += number in self.seen
            self.seen.add(number)
            self._read.event()


async def stored(bootstrap: str, topic: str) -> set[int]:
    """What the topic holds now. A record that was read earlier may have been lost since."""
    async with Consumer(bootstrap, **LOGIN) as consumer:
        partitions = await consumer.partitions_for(topic)
        await consumer.assign(partitions, start="earliest")
        ends = await consumer.end_offsets(partitions)
        return {int(record.value or b"") async for record in consumer.records(until=ends)}


async def main(bootstrap: str, topic: str) -> None:
    load = Load()
    producer = Producer(bootstrap, delivery_timeout_ms=DELIVERY_TIMEOUT_MS, **LOGIN)
    async with producer, Consumer(bootstrap, **LOGIN) as consumer:
        await consumer.assign(await consumer.partitions_for(topic), start="earliest")
        reading = asyncio.create_task(load.read(consumer))
        tell(begun=True)
        await load.write(producer, topic)
        drained_at = CLOCK.monotonic() + DRAIN_S
        while load.acked - load.seen and CLOCK.monotonic() < drained_at:
            await asyncio.sleep(0.1)
        reading.cancel()
    lost = sorted(load.acked - (load.seen & await stored(bootstrap, topic)))
    tell(
        summary=True,
        sent=load.sent,
        acked=len(load.acked),
        failed=len(load.failed),
        lost=len(lost),
        first_lost=lost[:5],
        duplicates=load.duplicates,
    )


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s %(message)s")
    asyncio.run(main(*sys.argv[1:]))
