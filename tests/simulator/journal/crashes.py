"""One log directory under random work, with a power cut before every operation on its disk.

The work runs once, through crashes of its own. Before each write and each sync, the disk and the promises
made so far are copied. Each copy then loses its power, and a new broker must keep those promises.
"""

import asyncio
import copy
from collections import Counter
from dataclasses import dataclass, field

from streamkeep_broker.log.manager import RemovalPendingError
from streamkeep_common.settings import TopicSettings
from streamkeep_proto.v1.records_pb2 import LogSegment
from tests.simulator.clock import EPOCH_MS
from tests.simulator.simulation import run_simulation
from tests.simulator.violation import InvariantError
from tests.support.broker.host import TOPIC_ID, Host, batch_of, create, read_all

PARTITIONS = 3
ACTIONS = 45
BROKER = {"journal_bytes": "64KiB", "checkpoint_ms": 300, "retention_check_ms": 100}
TOPIC = {"segment_bytes": "16384", "retention_ms": "-1"}


@dataclass
class Promise:
    """A log holds a prefix of `written`, at least up to `acknowledged`, and at least from `start` on."""

    written: list = field(default_factory=list)
    acknowledged: int = 0
    start: int = 0
    predecessor: "Promise | None" = None
    """A deleted log may come back until its successor has been flushed."""

    def kept_by(self, start, payloads):
        """Return this promise or a predecessor that such a log keeps, or None."""
        end = start + len(payloads)
        if start <= self.start and end >= self.acknowledged and payloads == self.written[start:end]:
            return self
        return self.predecessor and self.predecessor.kept_by(start, payloads)


async def check(manager, promises):
    """Raise InvariantError for a broken promise. Return what each log holds, as a new promise."""
    found = {}
    for partition, promise in promises.items():
        log = manager.get(TOPIC_ID, partition)
        if log is not None and log.defects:
            raise InvariantError("a crash is no corruption", str(log.defects[0]))
        start = log.log_start_offset if log else 0
        batches = LogSegment.FromString(await read_all(log)).batches if log else ()
        payloads = [batch.records for batch in batches]
        if (kept := promise.kept_by(start, payloads)) is None:
            raise InvariantError("records are kept", f"{log!r}, flushed up to {promise.acknowledged}")
        # Deleted records stay known: a crash while the log is being emptied can show them again.
        found[partition] = Promise(kept.written[:start] + payloads, start + len(payloads), start)
    return found


class Work:
    """What a broker may do to its logs, one thing at a time."""

    def __init__(self, simulation, every):
        self.every = every
        self.host, self.rng = Host(simulation), simulation.rng("work")
        self.promises = {partition: Promise() for partition in range(PARTITIONS)}
        self.copies, self.seen, self.epoch = [], Counter(), 1
        self.manager = None

    async def run(self):
        await self.start()
        weights = {self.burst: 14, self.large: 1, self.elect: 1, self.truncate: 3, self.pause: 1}
        weights |= {self.begin_anew: 0.5, self.recreate: 0.5, self.delete_records: 1, self.crash: 1}
        for action in self.rng.choices(list(weights), list(weights.values()), k=ACTIONS):
            self.seen[action.__name__] += 1
            await action(self.rng.randrange(PARTITIONS))
        await self.manager.stop()
        return self.copies, self.seen

    def copy_disk(self, operation, path):
        if operation == "read":
            return
        self.seen[f"journal {operation}"] += path.name == "journal"
        self.seen["operation"] += 1
        if self.seen["operation"] % self.every == 0:
            state = {name: getattr(self.host.disk, name) for name in ("_root", "_mounts")}
            self.copies.append((f"{operation} {path}", *copy.deepcopy((state, self.promises))))

    async def start(self):
        self.host.disk.check = self.copy_disk
        self.manager = await self.host.start(**BROKER)
        self.promises = await check(self.manager, self.promises)
        for partition in self.promises:
            self.adopt(self.manager.get(TOPIC_ID, partition) or create(self.manager, partition))

    def adopt(self, log):
        def flushed():
            if not log.is_suspended and self.manager.get(*log.key) is log:
                promise = self.promises[log.partition]
                promise.acknowledged = max(promise.acknowledged, log.flushed_end_offset)
                promise.predecessor = None
                log.advance_high_watermark(log.flushed_end_offset)

        log.settings, log.owner.log_advanced = TopicSettings.of(TOPIC), flushed

    def log(self, partition):
        return self.manager.get(TOPIC_ID, partition)

    def append(self, partition, size):
        log = self.log(partition)
        batch = batch_of(self.rng.randbytes(size), sequence=log.log_end_offset)
        self.promises[partition].written.append(batch.records)
        self.manager.append(log, batch, batch.records, leader_epoch=self.epoch, now_ms=EPOCH_MS)
        self.manager.request_flush(log)

    async def burst(self, _partition):
        for _ in range(self.rng.randint(1, 4)):
            self.append(self.rng.randrange(PARTITIONS), self.rng.choice((10, 600, 600, 4500)))
            await asyncio.sleep(self.rng.choice((0, 0.0002, 0.002)))

    async def large(self, partition):
        self.append(partition, 66_000)

    async def elect(self, _partition):
        self.epoch += 1

    async def pause(self, _partition):
        await asyncio.sleep(0.15)

    async def truncate(self, partition):
        log, promise = self.log(partition), self.promises[partition]
        offset = max(log.log_start_offset, log.log_end_offset - self.rng.randint(1, 3))
        await self.change(partition, offset, self.manager.truncate(log, offset), promise)

    async def change(self, partition, offset, change, promise):
        log = self.log(partition)
        hear, log.owner.log_advanced = log.owner.log_advanced, lambda: None
        promise.acknowledged = min(promise.acknowledged, offset)
        await change
        del promise.written[offset:]
        log.owner.log_advanced = hear

    async def begin_anew(self, partition):
        log, promise = self.log(partition), self.promises[partition]
        await self.change(partition, 0, self.manager.truncate_fully(log, 0), promise)
        promise.start = 0

    async def recreate(self, partition):
        self.promises[partition] = Promise(predecessor=self.promises[partition])
        self.manager.delete(TOPIC_ID, partition)
        while self.log(partition) is None:
            try:
                self.adopt(create(self.manager, partition))
            except RemovalPendingError:
                await asyncio.sleep(0.1)

    async def delete_records(self, partition):
        log = self.log(partition)
        self.promises[partition].start = log.high_watermark
        log.delete_records(log.high_watermark)
        await asyncio.sleep(0.1 * self.rng.random())

    async def crash(self, _partition):
        self.host.disk.check = ignore
        self.host.die(power_cut=self.rng.random() < 0.6)
        await self.start()


def ignore(*_arguments):
    """Do nothing."""


def run_seed(seed, every=1):
    """Check every so many operations, and count what happened. Raises InvariantError."""
    copies, seen = run_simulation(seed, lambda simulation: Work(simulation, every).run())

    async def recover_each(simulation):
        host = Host(simulation)
        for number, (operation, state, promises) in enumerate(copies):
            vars(host.disk).update(state, rng=simulation.rng(f"cut {number}"))
            host.disk.power_cut()
            try:
                await check(await host.start(**BROKER), promises)
            except InvariantError as error:
                error.add_note(f"seed {seed}, copy {number}: before {operation}")
                raise
            host.die()

    run_simulation(seed, recover_each)
    return seen
