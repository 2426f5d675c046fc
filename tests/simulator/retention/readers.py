"""A group, a queue and a sink that often stop, on topics with a short retention that must wait for them.

What counts as finished is what the readers themselves have done, whatever the brokers believe.
"""

import asyncio
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from typing import ClassVar

from streamkeep import Consumer, QueueConsumer
from streamkeep.connect import Refused, Sink
from streamkeep.connect.testing import _task as connector_task
from streamkeep.errors import StreamkeepError
from streamkeep_broker.services.retained_groups import FRESH_S
from tests.simulator.tiers.world import COMPACTED
from tests.simulator.violation import require
from tests.support.waiting import eventually

UNREAD = "no replica or bucket drops a record by age, or a tombstone, that a named reader has not finished"
COMPLETE = "a named queue loses no job, and a named sink equals its topic"
RELEASED = "once faults end and the readers have finished, what has expired goes"

ORDERS, TABLE = "orders", "customers"
PARTITIONS = ((ORDERS, 0), (ORDERS, 1))
GROUP, QUEUE, SINK = "billing", "shipping", "connect.rows"
REQUIRED = ("kept past retention", "offsets aborted", "group reset", "job left", "tombstone written")


@dataclass
class RowsSink(Sink):
    readers: ClassVar

    async def write(self, records):
        self.readers.store_rows(records)


class Readers:
    """Runs in a `TiersWorld`."""

    def __init__(self, world):
        self._world, self._note, self._rng = world, world.note, world.simulation.rng("readers")
        self._ledgers = world.judge.ledgers
        self._retention_ms = self._rng.choice((1_000, 1_000, 4_000, 4_000, 35_000))
        self._committed = dict.fromkeys(PARTITIONS, 0)
        """The greatest offsets that the group has tried to commit."""
        self._acknowledged = defaultdict(set)
        self._checked = dict.fromkeys(PARTITIONS, 0)
        """The greatest start that any replica has had."""
        self._rows, self._sunk_end = {}, 0
        self._tombstones = {}
        """The offset of each tombstone that is the last record of its key."""
        self._is_over = False

    async def start(self, *, tier):
        world, RowsSink.readers = self._world, self
        names = f"{GROUP},{QUEUE}"
        await world.create(ORDERS, partitions=2, tier=tier, retention_ms=self._retention_ms, retain_for=names)
        await world.create(TABLE, tier=tier, retain_for=SINK, max_compaction_lag_ms="2s", **COMPACTED)
        world.replica_checks.append(self._check_replica)
        work = [self._write(), *map(self._now_and_then, (self._bill_or_reset, self._ship, self._sink))]
        self._running = asyncio.gather(*work)

    async def _write(self):
        world, rng = self._world, self._rng
        while not self._is_over:
            with suppress(StreamkeepError):  # a full disk
                async with world.producer() as producer:
                    while not self._is_over:
                        await world.send(producer, ORDERS, rng.randint(1, 20), partition=rng.randrange(2))
                        await self._write_row(producer, b"%d" % rng.randrange(12), rng.random() < 0.4)
                        await asyncio.sleep(rng.uniform(0, 1.5))
            await asyncio.sleep(1)

    async def _write_row(self, producer, key, is_tombstone):
        self._tombstones.pop(key, None)
        await self._world.send(producer, TABLE, 1, key=key, tombstone=is_tombstone)
        if is_tombstone:
            self._tombstones[key] = max(self._ledgers[TABLE, 0])

    async def _now_and_then(self, read):
        while not self._is_over:
            await asyncio.sleep(self._rng.choice((1, 4, 15)))
            with suppress(StreamkeepError):
                await read()

    # --- the readers ---

    async def _bill_or_reset(self):
        await (self._reset() if any(self._committed.values()) and self._rng.random() < 0.1 else self._bill())

    async def _bill(self, *, finishes=False):
        outcome = "plain" if finishes else self._rng.choice(("plain", "commit", "abort"))
        async with Consumer(self._world.client, group=GROUP, reset="earliest") as consumer:
            await consumer.assign(PARTITIONS)
            ends = await consumer.end_offsets(PARTITIONS)
            offsets = {
                each: ends[each] if finishes else self._rng.randint(self._committed[each], ends[each])
                for each in PARTITIONS
            }
            if outcome == "plain":
                self._committed = offsets
                await consumer.commit(offsets)
            else:
                await self._commit_in_transaction(consumer, offsets, commits=outcome == "commit")

    async def _commit_in_transaction(self, consumer, offsets, *, commits):
        async with self._world.producer(transactional_id=GROUP) as producer:
            transaction = await producer.begin_transaction()
            transaction.commit_offsets(consumer, offsets)
            await transaction._state._flush()  # The offsets are now pending.
            await asyncio.sleep(self._rng.uniform(0, 4))
            if commits:
                self._committed = offsets
                await transaction.commit()
            else:
                await transaction.abort()
                self._note("offsets aborted")

    async def _reset(self):
        (await self._world.admin.alter_group_offsets(GROUP, self._checked)).values_or_raise()
        await asyncio.sleep(FRESH_S)
        self._committed = dict(self._checked)
        self._note("group reset")

    async def _ship(self, *, finishes=False):
        async with QueueConsumer(self._world.client, ORDERS, queue=QUEUE) as queue:
            for _ in count() if finishes else range(self._rng.randint(1, 4)):
                if not (jobs := await queue.take(50, timeout_ms=1_000)):
                    return
                done = [each for each in jobs if finishes or self._rng.random() < 0.99]
                for job in done:
                    self._acknowledged[ORDERS, job.partition].add(job.offset)
                await asyncio.gather(*(each.ack() for each in done))
                if len(done) < len(jobs):
                    self._note("job left")

    async def _sink(self):
        """The sink refuses to go on if it suspects missed deletions."""
        definition = {"name": "rows", "connector": f"{__name__}:RowsSink", "topics": [TABLE]}
        task = await connector_task(
            self._world.client, definition | {"on_missed_deletions": "refuse"}, once=True
        )
        try:
            await task.run_or_raise()
        except Refused as refusal:
            require("missed deletions" not in str(refusal), COMPLETE, str(refusal))
            raise

    def store_rows(self, records):
        for each in records:
            self._rows[each.key], self._sunk_end = each.value, max(self._sunk_end, each.offset + 1)
            if each.value is None:
                self._note("tombstone written")

    # --- the verdict ---

    def _check_replica(self, log):
        named = log.topic, log.partition
        if log.topic == TABLE:
            lost = [
                at for at in self._tombstones.values() if self._sunk_end <= at < log.compacted.dropped_end
            ]
            require(not lost, UNREAD, f"{log!r} has dropped the tombstones at {lost}")
        elif log.topic == ORDERS and (start := self._start_of(log)) > self._checked[named]:
            require(start <= self._committed[named], UNREAD, f"{log!r} starts at {start}: {self._committed}")
            jobs = set(range(self._checked[named], start)) - self._acknowledged[named]
            require(not jobs, UNREAD, f"{log!r} has deleted the jobs {sorted(jobs)}")
            written, self._checked[named] = self._ledgers[named].get(self._checked[named]), start
            if (
                written
                and self._world.client.clock.now_ms() - written.timestamp_ms > self._retention_ms + 8_000
            ):
                self._note("kept past retention")

    def _start_of(self, log):
        """The tiers' judge checks that a tiered log lacks nothing but what is in the bucket."""
        pointer = self._world.pointer(log.topic, log.partition)
        return pointer.start_offset if pointer.topic_id else log.start_offset

    async def finish(self):
        """Let all readers catch up, once the faults have ended. Returns the group's offsets."""
        world, self._is_over = self._world, True
        await self._running
        async with world.producer() as producer:  # Compaction never drops the last record.
            await self._write_row(producer, b"last", False)
        await eventually(lambda: self._bill(finishes=True), 90)
        await eventually(self._finish_jobs, 90)
        await eventually(self._sink, 90)
        await world.until(lambda: not self._leftovers(), RELEASED, self._leftovers)
        expired = (await world.admin.describe_queue(QUEUE)).expired
        require(not expired, COMPLETE, f"{expired} jobs have expired")
        rows, table = (
            {key: it for key, it in each.items() if it} for each in (self._rows, await self._table())
        )
        require(rows == table, COMPLETE, f"the sink has {rows}, and its topic {table}")
        world.replica_checks.remove(self._check_replica)
        return self._committed

    async def _finish_jobs(self):
        await self._ship(finishes=True)
        info = await self._world.admin.describe_queue(QUEUE)
        assert not (info.is_incomplete or info.backlog or info.leased or info.waiting), info

    async def _table(self):
        async with Consumer(self._world.client) as consumer:
            await consumer.assign([(TABLE, 0)])
            ends = await consumer.end_offsets([(TABLE, 0)])
            return {each.key: each.value async for each in consumer.records(until=ends)}

    def _leftovers(self):
        world, last = self._world, max(self._tombstones.values(), default=-1)
        orders = [world.log(number, *each) for number in world.brokers() for each in PARTITIONS]
        tables = [world.log(number, TABLE) for number in world.brokers()]
        return [
            *(each for each in orders if each.start_offset < self._committed[ORDERS, each.partition]),
            *(each for each in tables if each.compacted.dropped_end <= last),
        ]
