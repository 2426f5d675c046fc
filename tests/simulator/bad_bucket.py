"""A bucket that is merely bad: it is slow and refuses a share of its requests, but loses nothing.

Beside it are a table that changes and must be erased, and a stream with local retention. The table takes
longer to upload than the delete delay. Both the tiers world and the backups world use this.
"""

import asyncio
from itertools import count

from streamkeep import Admin, Producer
from streamkeep.backup import Archive, BackupError, create_backup
from streamkeep_common.tasks import cancel_and_wait
from tests.simulator.bucket import BucketFaults, SimBucket
from tests.simulator.violation import require

BACKED_UP = "backups keep succeeding in a bucket that is slow and refuses requests"
BOUNDED = "such a bucket holds a bounded number of copies of a table"
SHRINKS = "with local retention, every replica's disk shrinks"
HONEST = "a backup that holds an erased value says so"
ERASES = "an erased value leaves such a bucket"
REQUIRED = ("bad bucket", "backup with old objects", "backup with fresh objects")

TABLE, STREAM = "customers", "clicks"
DELAY_S = 12.0
ROWS, ROW_BYTES = 60, 2_200
"""Each row fills a segment."""
MOST_COPIES = 4
SHORT_WAIT_S, LONG_WAIT_S = 12, 150


def is_chosen(simulation):
    """Return whether this seed plays with a bad bucket, instead of its world's other faults."""
    return simulation.rng("bad bucket or not").random() < 0.3


class BadBucket:
    def __init__(self, simulation, cluster, client, bucket):
        self.cluster, self.client, self.bucket = cluster, client, bucket
        self.rng, self.note = simulation.rng("bad bucket"), simulation.note
        self.rows, self.clicks = {}, []
        """What was acknowledged."""
        self._ids = {}

    async def play(self, check_backup):
        """`check_backup` gets each backup's name, a copy of the bucket, and what was acknowledged before."""
        self.note("bad bucket")
        self.bucket.faults = BucketFaults(failure=self.rng.uniform(0.05, 0.2), lost_response=0.02)
        self.bucket.delay_s = 0.05, 0.15
        async with Producer(self.client, compression="none") as producer:
            await self._fill(producer)
            writing = asyncio.create_task(self._write(producer))
            try:
                await self._back_up(LONG_WAIT_S)
                for number, wait_s in enumerate(
                    self.rng.sample([SHORT_WAIT_S, SHORT_WAIT_S, LONG_WAIT_S], 3)
                ):
                    await self._erase_and_back_up(producer, number, wait_s, check_backup)
                end = len(self.clicks)
                await _until(
                    lambda: all(it.segments[0].base_offset >= end for it in self._logs(STREAM)), SHRINKS
                )
            finally:
                await cancel_and_wait(writing)
        await _until(lambda: not any(each.size_bytes for each in self._logs(STREAM)), SHRINKS)
        await _until(lambda: not any(_address(2) in each for each in self.bucket.objects.values()), ERASES)

    async def _fill(self, producer):
        topics = {
            TABLE: {"cleanup_policy": "compact", "max_compaction_lag_ms": "1s", "segment_bytes": 4_096},
            STREAM: {"local_retention_ms": "1s"},
        }
        async with Admin(self.client) as admin:
            await admin.enable_tier(self.bucket.url, delete_delay_ms=round(DELAY_S * 1_000))
            for name, own in topics.items():
                await admin.create_topic(
                    name, partitions=1, settings={"tier": "on", "tier_upload_ms": "3s", **own}
                )
                self._ids[name] = (await admin.describe_topic(name)).topic_id
        await self._put(producer, b"mover", _address(0))
        for number in range(ROWS):
            await self._put(producer, b"%d" % number, self.rng.randbytes(ROW_BYTES))
            await asyncio.sleep(0.05)

    async def _put(self, producer, key, value):
        await producer.send_and_wait(TABLE, value, key=key)
        self.rows[key] = value

    async def _write(self, producer):
        for number in count():
            await producer.send_and_wait(TABLE, b"%d" % number, key=b"busy")
            await producer.send_and_wait(STREAM, b"%d" % number)
            self.clicks.append(b"%d" % number)
            await asyncio.sleep(self.rng.uniform(1, 3))

    async def _erase_and_back_up(self, producer, number, wait_s, check_backup):
        erased = _address(number)
        await self._put(producer, b"mover", _address(number + 1))
        await _until(
            lambda: not any(_has(each, erased) for each in self._logs(TABLE)), "the table is compacted"
        )
        rows, clicks = dict(self.rows), list(self.clicks)
        info = await self._back_up(wait_s)
        await asyncio.sleep(max(0, (info.expires_ms - self.client.clock.now_ms()) / 1_000 - 1))
        copy = SimBucket(self.rng)  # as it is just before the backup expires
        copy.objects.update(self.bucket.objects)
        copy.delay_s = 0.001, 0.002
        archive = Archive(copy, clock=self.client.clock, rng=self.client.rng)
        await check_backup(info.name, archive, rows, clicks)
        backup = await archive.find(info.name)
        objects = [
            await backup.get(it.name) for each in backup.partitions for it in await backup.pieces(each)
        ]
        if any(erased in each for each in objects):
            self.note("backup with old objects")
            require(backup.info.unerased_topics == [TABLE] and wait_s == SHORT_WAIT_S, HONEST, str(info))
        else:
            self.note("backup with fresh objects")

    async def _back_up(self, wait_s):
        try:
            info = await create_backup(self.client, self.bucket.open, wait_s=wait_s)
        except BackupError as error:
            require(False, BACKED_UP, str(error))
        copies = sum(map(len, self.bucket.objects.values())) / info.size_bytes
        require(copies <= MOST_COPIES, BOUNDED, f"it holds {copies:.1f}")
        return info

    def _logs(self, topic):
        return [
            each.machine.component.logs.get(self._ids[topic], 0) for each in self.cluster.brokers.values()
        ]


def _address(number):
    return b"address %d." % number


def _has(log, text):
    return log.cleaning.is_swapping or any(text in each.file.read(0, each.size) for each in log.segments)


async def _until(condition, promise, within_s=150):
    for _ in range(within_s * 2):
        if condition():
            return
        await asyncio.sleep(0.5)
    require(False, promise, f"not within {within_s} s")
