"""One seed: plain, transactional and keyed writers and a rereading consumer on tiered topics, under faults
of the bucket, the servers and the network; then an accident with its procedure, and the verdict.

Some seeds have only a bucket that is bad for the whole run instead.
"""

import asyncio
from contextlib import suppress
from functools import partial

from streamkeep import AtTime
from streamkeep.backup import apply_retention, verify_backup
from streamkeep.errors import OffsetOutOfRangeError, StreamkeepError, TimedOutError
from tests.simulator import bad_bucket
from tests.simulator.bucket import ALL_FAULTS
from tests.simulator.retention import readers
from tests.simulator.seed_run import Result, run_story
from tests.simulator.tiers.faults import ServerFaults
from tests.simulator.tiers.judge import BACKUPS, ERASED, HANDS_OFF, NO_WAIT, SAME
from tests.simulator.tiers.world import COMPACTED, TIERED, TiersWorld, shortened
from tests.simulator.violation import require

FAULTS = 8
PARTITIONS = (("events", 0), ("events", 1), ("expiring", 0))

REQUIRED = (
    "rows stored",
    *readers.REQUIRED,
    *bad_bucket.REQUIRED,
    *("released", "swept", "aborted batch uploaded", "reread", "records deleted", "expired", "follower read"),
    *("killed", "power cut", "disk replaced", "paused", "cut off", "coordinator killed"),
    *("bucket stalled", "bucket down", "tier off", "erased"),
    *("coordinator recovered", "disks restored", "rebuilt", "adopted", "ignored", "object lost"),
)
"""Over a hundred seeds none of these may be zero."""


class Story(ServerFaults):
    def __init__(self, world):
        super().__init__(world)
        self.is_over = self.has_recovered = False
        self.erases = world.simulation.rng("erasure").random() < 0.5
        self.first_kept = 0
        """The first offset of events-0 that no repair has given up."""

    async def play(self):
        world = self.world
        await world.create("events", partitions=2, local_retention_bytes=self.rng.choice(("0", "6000")))
        await world.create("expiring", retention_bytes="9000")
        await world.create("table", **COMPACTED, max_compaction_lag_ms="2s" if self.erases else "-1")
        await world.create("doomed")
        await world.write("doomed", 60)
        reading = readers.Readers(world)
        await reading.start(tier="on")
        world.bucket.faults = ALL_FAULTS
        clients = [self.write(), self.write_table(), self.transact("a"), self.transact("b"), self.reread()]
        await asyncio.gather(*clients, self.trouble())
        await reading.finish()
        await world.admin.delete_topics([readers.ORDERS, readers.TABLE])
        if self.erases:
            await self.until_erased()
        await self.judge()
        await self.rng.choice((self.recover, self.recover, self.lose_objects))()
        await self.write_some()
        await self.judge()

    # --- clients ---

    async def write(self):
        async with self.world.producer() as producer:
            while not self.is_over:
                topic, partition = self.rng.choice(PARTITIONS)
                await self.world.send(producer, topic, self.rng.randint(1, 14), partition=partition)
                await asyncio.sleep(self.rng.uniform(0, 0.6))

    async def write_table(self):
        async with self.world.producer() as producer:
            while not self.is_over:
                key, tombstone = b"%d" % self.rng.randrange(8), self.rng.random() < 0.3
                await self.world.send(producer, "table", self.rng.randint(1, 5), key=key, tombstone=tombstone)
                await asyncio.sleep(self.rng.uniform(0, 1.2))

    async def transact(self, name):
        while not self.is_over:
            with suppress(StreamkeepError):  # the outcome stays unknown
                async with self.world.producer(transactional_id=name) as producer:
                    while not self.is_over:
                        await self.one_transaction(producer)

    async def one_transaction(self, producer):
        transaction, written = await producer.begin_transaction(), []
        for _ in range(self.rng.randint(1, 3)):
            written += await self.world.send(transaction, "events", self.rng.randint(1, 5), is_visible=None)
            await asyncio.sleep(self.rng.uniform(0, 1.5))
        commits = self.rng.random() < 0.6
        await (transaction.commit() if commits else transaction.abort())
        for each in written:
            each.is_visible = commits

    async def reread(self):
        while not self.is_over:
            await asyncio.sleep(self.rng.uniform(2, 6))
            named, rack = self.rng.choice(PARTITIONS), self.rng.choice(("", "rack-1", "rack-2"))
            before = self.world.pointer(*named)
            try:
                await self.world.read(*named, rack=rack)
                self.note("follower read" if rack else "reread")
            except OffsetOutOfRangeError as error:
                await asyncio.sleep(1)
                is_moved = named[0] == "expiring" or self.world.pointer(*named).start_offset > 0
                require(is_moved, SAME, f"{error}; the pointer was {before}")

    # --- faults ---

    async def trouble(self):
        faults = [self.crash, self.crash, self.replace_disk, self.pause, self.cut_off, self.kill_coordinator]
        faults += [self.stall_bucket, self.stop_bucket, self.delete_records, self.switch_off]
        for _ in range(FAULTS):
            await asyncio.sleep(self.rng.uniform(0.5, 3))
            await self.rng.choice(faults)(self.world.leader("events") or 1)
        with suppress(TimedOutError):  # It then goes on by itself.
            await self.world.admin.delete_topic("doomed")
        self.world.bucket.heal()
        await self.world.until(lambda: self.world.image.topic("doomed") is None, "a closed topic is deleted")
        self.is_over = True

    async def stall_bucket(self, leader):
        """Nothing that writes or elects may wait for the bucket."""
        self.note("bucket stalled")
        self.world.bucket.stall()
        await self.crash(leader)
        writing = asyncio.ensure_future(self.world.write("events", 3))
        await self.world.until(writing.done, NO_WAIT, "a write is acknowledged", within_s=25)
        await writing
        self.world.bucket.resume()

    async def stop_bucket(self, _leader):
        self.note("bucket down")
        self.world.bucket.is_down = True
        await asyncio.sleep(self.rng.uniform(1, 8))
        self.world.bucket.is_down = False

    async def delete_records(self, _leader):
        named = "events", 1
        offset = self.rng.choice([0, *self.world.judge.ledgers[named]])
        with suppress(StreamkeepError):
            start = (await self.world.admin.delete_records({named: offset}))[named].log_start_offset
            self.note("records deleted")
            require(start >= offset, SAME, f"the deletion up to {offset} answered {start}")
            earliest = (await self.world.admin.list_offsets({named: "earliest"}))[named].offset
            require(earliest >= offset, SAME, f"offset {earliest} is back after a deletion up to {offset}")

    async def switch_off(self, _leader):
        self.note("tier off")
        topic = self.rng.choice(("events", "table"))
        await self.world.admin.alter_topic_settings(topic, set={"tier": "off"})
        await asyncio.sleep(self.rng.uniform(1, 5))
        await self.world.admin.alter_topic_settings(topic, set={"tier": "on"})

    # --- accidents ---

    async def write_some(self):
        for topic, partition in PARTITIONS:
            await self.world.write(topic, self.rng.randint(1, 50), partition=partition)
        await self.world.write("table", 3, key=b"0")

    async def recover(self):
        """Lose the coordinator, and go on from a copy of it, a copy of all disks, or the logs alone."""
        world, kind = self.world, self.rng.choice(("coordinator recovered", "disks restored", "rebuilt"))
        await world.until(world.is_in_sync, NO_WAIT, "replicas catch up")
        copy = None if kind == "rebuilt" else world.copy(disks=kind == "disks restored")
        await self.write_some()
        await self.until_uploaded()
        await asyncio.sleep(self.rng.uniform(1, 12))
        await world.recover(copy)
        self.note(kind)
        adopts = self.rng.random() < 0.5
        if kind == "disks restored":  # a compacted topic's log always wins
            world.judge.ledgers.update(
                {it: each for it, each in copy[1].items() if not adopts or it[0] == "table"}
            )
        world.judge.expects_damage = True  # the manifests of an old copy may have been swept
        writing = asyncio.ensure_future(world.write("events", 3))
        await asyncio.sleep(self.rng.uniform(0, 10))
        require(not writing.done(), HANDS_OFF, "a write was acknowledged before the choice")
        self.note("adopted" if adopts else "ignored")
        await (world.adopt if adopts else world.ignore)()
        await writing
        # The original has gone on applying its retention.
        await world.repair({("expiring", 0): range(world.pointer("expiring").end_offset)})
        await world.write("expiring", 1)
        start = world.pointer("expiring").start_offset
        await world.write("expiring", 60)
        await asyncio.sleep(5)
        require(world.pointer("expiring").start_offset == start, SAME, "retention has ignored the hold")
        await apply_retention(world.client)
        for topic in ("events", "expiring", "table") if kind == "rebuilt" else ():
            await world.admin.alter_topic_settings(topic, set=TIERED)
        self.has_recovered = True

    async def lose_objects(self):
        world, named, lost = self.world, self.rng.choice((*PARTITIONS[:2], ("table", 0))), set()
        entries = world.entries(*named)
        for key in self.rng.sample(sorted(entries), min(len(entries), self.rng.randint(1, 3))):
            self.note("object lost")
            world.lose(key)
            lost.update(range(entries[key].base_offset, entries[key].end_offset))
        for key in world.keys(world.pointer(*named).manifest) if entries and self.rng.random() < 0.3 else ():
            world.lose(key)
        await self.crash(world.leader(*named))
        gone = (await world.repair({named: lost})).get(("events", 0), ())
        while self.first_kept in gone:
            self.first_kept += 1

    # --- the verdict ---

    async def until_uploaded(self):
        world = self.world
        for named in (*PARTITIONS, ("table", 0)):
            end = max(world.judge.ledgers[named], default=-1) + 1
            await world.until(
                lambda named=named, end=end: world.pointer(*named).end_offset >= end,
                "everything is uploaded",
                named,
            )

    async def until_erased(self):
        """Wait until the pointer has each key only once. The check for orphans covers the older objects."""
        world = self.world

        def keys():
            return [
                key for key, _ in world.judge.uploaded(world.image, world.image.topic("table"), 0).values()
            ]

        await self.until_uploaded()
        await world.until(lambda: len(found := keys()) == len(set(found)), ERASED, keys)
        self.note("erased")

    async def judge(self):
        world = self.world
        await self.until_uploaded()
        await world.until(lambda: not world.bucket.in_flight, "late requests arrive")
        await world.check_no_orphans()
        for topic, partition in (*PARTITIONS, ("table", 0)):
            world.judge.check_tier(world.image, world.image.topic(topic), partition)
        await world.read_all("events", 0, start=self.first_kept)
        await world.read_all("events", 1, start=world.pointer("events", 1).start_offset)
        start = world.pointer("expiring").start_offset
        await world.read_all("expiring", start=start)
        if start and not self.has_recovered:
            self.note("expired")
            require(world.pointer("expiring").size_bytes >= 9000, SAME, "retention deleted too much")
        await self.check_times(("events", 1))

    async def check_times(self, named):
        start = self.world.pointer(*named).start_offset
        times = {
            at: it.timestamp_ms for at, it in sorted(self.world.judge.ledgers[named].items()) if at >= start
        }
        if not times:
            return
        for time_ms in self.rng.choices(list(times.values()), k=3):
            found = (await self.world.admin.list_offsets({named: AtTime(time_ms)}))[named].offset
            expected = next(at for at, each in times.items() if each >= time_ms)
            require(found == expected, SAME, f"time {time_ms} is at offset {expected}, not {found}")
        found = (await self.world.admin.list_offsets({named: "max_timestamp"}))[named].offset
        require(found == max(times, key=times.get), SAME, f"the latest record is not at offset {found}")


async def play_with_a_bad_bucket(world):
    async def verify(name, archive, _rows, _clicks):
        problems = (await verify_backup(archive, name)).problems
        require(not problems, BACKUPS, str(problems))

    await bad_bucket.BadBucket(world.simulation, world.cluster, world.client, world.bucket).play(verify)
    await world.check_no_orphans()


async def story(simulation, *, has_bad_bucket=None):
    async with TiersWorld(simulation).running() as world:
        if bad_bucket.is_chosen(simulation) if has_bad_bucket is None else has_bad_bucket:
            await play_with_a_bad_bucket(world)
        else:
            await Story(world).play()
    return Result.of(simulation)


def run_seed(seed, *, keep_trace=False, has_bad_bucket=None):
    """Raises SeedFailedError. Without `has_bad_bucket`, the seed decides that."""
    chosen = partial(story, has_bad_bucket=has_bad_bucket)
    return run_story(seed, chosen, shortened=shortened(), keep_trace=keep_trace, has_rows=True)
