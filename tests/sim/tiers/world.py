"""A whole cluster with a simulated bucket, its clients, and a judge that watches every change."""

import asyncio
from contextlib import ExitStack, asynccontextmanager, contextmanager
from itertools import count
from unittest.mock import patch

from streamkeep import Admin, Consumer, Producer
from streamkeep.errors import OffsetOutOfRangeError
from streamkeep_broker.replication.reports import ReplicaReports
from streamkeep_broker.tier import sweeper, uploading
from streamkeep_common.errors import raise_if_error
from streamkeep_common.methods import ENABLE_TIER
from streamkeep_proto.v1.coordinator_pb2 import EnableTierRequest
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from tests.sim.bucket import SimBucket
from tests.sim.disk import SimDisk
from tests.sim.recovery.restores import small_internal_topics
from tests.sim.tiers.judge import HEALTHY, NO_ORPHANS, NO_WAIT, SAME, Judge, Written
from tests.sim.violation import InvariantError, require
from tests.sim.whole_cluster import WholeCluster

DELAY_S = 8.0
CACHE_BYTES = 6_000
PATIENCE_MS = 300_000
TIERED = {
    "tier": "on",
    "segment_bytes": "4096",
    "retention_ms": "-1",
    "local_retention_bytes": "0",
    "tier_upload_ms": "3s",
}
COMPACTED = {"cleanup_policy": "compact", "delete_retention_ms": "0", "min_cleanable_ratio": "0.01"}
BROKER_SETTINGS = {"retention_check_ms": "1000", "compaction_check_ms": "1000"}


@contextmanager
def shortened():
    """Make a segment of 4 KiB several objects of several blocks."""
    with small_internal_topics(), ExitStack() as stack:
        stack.enter_context(patch.object(uploading, "OBJECT_BYTES", 2_500))
        stack.enter_context(patch.object(uploading, "BLOCK_BYTES", 900))
        stack.enter_context(patch.object(sweeper, "LATE_REQUEST_MS", 35_000))
        yield


class TiersWorld:
    def __init__(self, simulation, *, brokers=3):
        self.simulation, self.note, self.rng = simulation, simulation.note, simulation.rng("tiers")
        self.cluster = WholeCluster(simulation, brokers=brokers, broker_settings=BROKER_SETTINGS)
        self.bucket = SimBucket(simulation.rng("bucket"))
        self.cluster.broker_seams["open_bucket"] = self.bucket.open
        self.judge = Judge(self.bucket, self.note)
        self.image = None
        """The newest image that any broker has had."""
        self.damaged = []
        self._violation = None
        self._numbers = count()
        self._checks_at_s = 0.0

    @asynccontextmanager
    async def running(self):
        """Start the cluster with its bucket, and raise the first violation as soon as it is seen."""
        task, rightly = asyncio.current_task(), ReplicaReports.damaged

        def damaged(reports, partition, *kind):
            self.damaged += [] if kind else [partition.name]
            rightly(reports, partition, *kind)

        self.simulation.loop.after_step = lambda _: self._guarded(task, self._watch)
        self.bucket.on_change = lambda kind, key: self._guarded(task, self._bucket_changed, kind, key)
        try:
            with patch.object(ReplicaReports, "damaged", damaged):
                await self.cluster.start()
                async with self.cluster.client() as self.client, Admin(self.client) as self.admin:
                    await self.enable()
                    yield self
        except BaseException:
            if self._violation is not None:
                raise self._violation from None
            raise
        assert not self.cluster.failures, self.cluster.failures
        assert not self.bucket.overwritten
        require(not self.damaged, HEALTHY, f"replicas of {self.damaged} were marked")

    def _guarded(self, task, check, *arguments):
        try:
            if self._violation is None:
                check(*arguments)
        except InvariantError as violation:
            self._violation = violation
            task.cancel()

    def _bucket_changed(self, kind, key):
        if kind == "delete":
            self.judge.object_deleted(key, self.now_s, DELAY_S)

    def _watch(self):
        if self.cluster.failures:
            raise InvariantError("no server fails", repr(self.cluster.failures))
        brokers = self.brokers().values()
        for broker in brokers:
            image = broker.watch.image
            if self.image is None or (image.cluster_epoch, image.index) > (
                self.image.cluster_epoch,
                self.image.index,
            ):
                self.image = image
                self.judge.pointers_changed(image, self.now_s)
        if self.now_s >= self._checks_at_s:
            self._checks_at_s = self.now_s + 0.05
            for broker in brokers:
                broker.tiers.downloads._limit_bytes = CACHE_BYTES
                require(broker.tiers.downloads.used_bytes <= CACHE_BYTES, NO_WAIT, "the cache is too large")
                for partition in broker.partitions:
                    self.judge.check_replica(self.image, partition)

    # --- looking ---

    @property
    def now_s(self):
        return self.simulation.loop.time()

    def brokers(self):
        return {
            number: host.machine.component for number, host in self.cluster.brokers.items() if host.machine
        }

    def pointer(self, topic, partition=0):
        return self.image.topic(topic).tiers.get(partition, TierRecord())

    def leader(self, topic, partition=0):
        return self.image.topic(topic).partitions[partition].leader

    def log(self, number, topic, partition=0):
        return self.brokers()[number].logs.get(self.image.topic(topic).topic_id, partition)

    def keys(self, ending):
        return sorted(key for key in self.bucket.objects if key.endswith(ending))

    def is_in_sync(self):
        partitions = [each for topic in self.image.topics.values() for each in topic.partitions]
        return all(len(each.isr) == len(each.replicas) for each in partitions)

    async def until(self, condition, promise, detail="", *, within_s=90):
        deadline_s = self.now_s + within_s
        while not condition():
            if self.now_s >= deadline_s:
                raise InvariantError(promise, str(detail() if callable(detail) else detail))
            await asyncio.sleep(0.1)

    # --- acting ---

    async def call(self, method, request, address=None):
        """Call the coordinator, or the broker at `address`."""
        channel = self.simulation.machine("operator").network.dial(
            address or self.cluster.coordinator_addresses[0]
        )
        try:
            return await channel.call(method, request, timeout_s=10)
        finally:
            await channel.close()

    async def enable(self):
        request = EnableTierRequest(url=self.bucket.url, delete_delay_ms=round(DELAY_S * 1000))
        raise_if_error((await self.call(ENABLE_TIER, request)).error)
        await self.until(
            lambda: not any(it.tiers.store.problem for it in self.brokers().values()), "the marker is read"
        )

    async def create(self, topic, *, partitions=1, **settings):
        await self.admin.create_topic(topic, partitions=partitions, settings=TIERED | settings)

    def replace_disk(self, number):
        host = self.cluster.brokers[number]
        host.disk = SimDisk(self.simulation.rng(f"disk/{self.now_s}"), now_ms=host.disk.now_ms)

    def producer(self, **options):
        return Producer(
            self.client, batch_bytes=500, compression="none", delivery_timeout_ms=PATIENCE_MS, **options
        )

    async def send(
        self, producer, topic, records, *, partition=0, key=None, is_visible=True, tombstone=False
    ):
        """Write records, wait until they are acknowledged, and return their entries in the ledger."""
        sent, now_ms = [], self.cluster.coordinators[1].disk.now_ms()
        for _ in range(records):
            value = (
                None if tombstone else (b"%d " % next(self._numbers)).ljust(self.rng.randint(20, 160), b".")
            )
            written = Written(key, value, now_ms - self.rng.randrange(3_000), is_visible)
            delivery = await producer.send(
                topic, value, key=key, partition=partition, timestamp_ms=written.timestamp_ms
            )
            sent.append((written, delivery))
        for written, delivery in sent:
            if (offset := (await delivery).offset) >= 0:
                self.judge.ledgers[topic, partition][offset] = written
        return [written for written, _ in sent]

    async def write(self, topic, records, **options):
        async with self.producer() as producer:
            await self.send(producer, topic, records, **options)

    async def offload(self, topic, partition=0):
        """Wait until everything acknowledged is in the bucket, and has left the leader's disk."""
        end = max(self.judge.ledgers[topic, partition]) + 1

        def is_done():
            leader = self.leader(topic, partition)
            return leader in self.brokers() and self.log(leader, topic, partition).log_start_offset >= end

        await self.until(is_done, "records are uploaded and released", lambda: self.pointer(topic, partition))

    async def read(self, topic, partition=0, *, start=None, **options):
        """Read the committed records from `start` or the beginning, and compare them with the ledger."""
        named = topic, partition
        async with Consumer(self.client, request_timeout_ms=PATIENCE_MS, **options) as consumer:
            start = (await consumer.beginning_offsets([named]))[named] if start is None else start
            end = (await consumer.end_offsets([named]))[named]
            await consumer.assign({named: start})
            records = [(it.offset, (it.key, it.value)) async for it in consumer.records(until={named: end})]
        found = dict(records)
        require(len({each for _, each in records}) == len(records), SAME, f"{named} has duplicates")
        self.judge.compare(self.judge.ledgers[named], range(start, end), found, SAME, f"{named} as read")
        return found

    async def read_all(self, topic, partition=0, *, start=0):
        """Like `read`, but require that the partition starts at `start` and reaches the ledger's end."""
        named = topic, partition
        ledger = dict(self.judge.ledgers[named])
        earliest = (await self.admin.list_offsets({named: "earliest"}))[named].offset
        require(earliest == start, SAME, f"{named} starts at {earliest}, not at {start}")
        try:
            found = await self.read(topic, partition, start=start)
        except OffsetOutOfRangeError as error:
            raise InvariantError(SAME, str(error)) from error
        self.judge.compare(
            ledger, range(start, max(ledger, default=0) + 1), found, SAME, f"{named} at the end"
        )
        return found

    async def check_no_orphans(self):
        await self.until(
            lambda: not self.judge.orphans(self.image), NO_ORPHANS, lambda: self.judge.orphans(self.image)
        )
