"""A whole cluster with a simulated bucket, its clients, and a judge that watches every change."""

import asyncio
from contextlib import ExitStack, asynccontextmanager, contextmanager
from itertools import count
from pathlib import Path
from unittest.mock import patch

from streamkeep import Admin, Consumer, Producer
from streamkeep.errors import OffsetOutOfRangeError
from streamkeep_broker.log.directories.inventory import take_inventory
from streamkeep_broker.replication.reports import ReplicaReports
from streamkeep_broker.tier import releasing, sweeper, uploading
from streamkeep_common.errors import raise_if_error
from streamkeep_common.methods import ENABLE_TIER
from streamkeep_common.tier import keeping, manifests
from streamkeep_common.tier.manifests import covered_by
from streamkeep_coordinator.metadata.rebuild import rebuild
from streamkeep_coordinator.storage.force import recover_by_force
from streamkeep_coordinator.storage.rebuilt import write_rebuilt
from streamkeep_proto.v1.coordinator_pb2 import EnableTierRequest
from streamkeep_proto.v1.metadata_pb2 import TierRecord
from streamkeep_proto.v1.tier_pb2 import TierManifest
from tests.simulator.bucket import SimBucket
from tests.simulator.disk import SimDisk
from tests.simulator.recovery.copies import restore, take_copy
from tests.simulator.recovery.restores import small_internal_topics
from tests.simulator.tiers.judge import HEALTHY, LISTED, NO_ORPHANS, NO_WAIT, SAME, Judge, Written, folder_of
from tests.simulator.violation import InvariantError, require
from tests.simulator.whole_cluster import DATA, WholeCluster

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
        stack.enter_context(patch.object(releasing, "BLOCK_BYTES", 900))
        stack.enter_context(patch.object(manifests, "FEWEST_IN_BASE", 2))
        stack.enter_context(patch.object(sweeper, "LATE_REQUEST_MS", 35_000))
        yield


class TiersWorld:
    def __init__(self, simulation, *, brokers=3, **settings):
        self.simulation, self.note, self.rng = simulation, simulation.note, simulation.rng("tiers")
        self.cluster = WholeCluster(simulation, brokers=brokers, broker_settings=BROKER_SETTINGS | settings)
        self.bucket = SimBucket(simulation.rng("bucket"))
        self.cluster.broker_seams["open_bucket"] = self.bucket.open
        self.judge = Judge(self.bucket, self.note)
        self.image = None
        """The newest image that any broker has had."""
        self.damaged = []
        self.replica_checks = []
        """Further checks, each of which is given every log again and again."""
        self.patches = ExitStack()
        """Patches that last until the world ends."""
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
            with patch.object(ReplicaReports, "damaged", damaged), self.patches:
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
        self.judge.bucket_changed(kind, key)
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
                    for check in self.replica_checks:
                        check(partition.log)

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

    def copy(self, *, disks):
        """Copy the ledgers, the coordinator's directory and, with `disks`, the brokers'."""
        hosts = [self.cluster.coordinators[1], *(self.cluster.brokers.values() if disks else ())]
        ledgers = {named: dict(each) for named, each in self.judge.ledgers.items()}
        return [(each, take_copy(each)) for each in hosts], ledgers

    async def recover(self, copy=None):
        """Stop every server, and start again from `copy` by force or, without one, by a rebuild."""
        host, epoch = self.cluster.coordinators[1], self.image.cluster_epoch
        for each in (host, *self.cluster.brokers.values()):
            each.kill()
        await self.until(lambda: not self.bucket.in_flight, "late requests arrive")
        await asyncio.sleep(2)  # for listings to catch up
        self.judge.forget_pointers()
        self.judge.is_held = True
        for each, files in [(host, {})] if copy is None else copy[0]:
            restore(each, files)
        if copy is None:
            for named, ledger in self.judge.ledgers.items():  # a compacted topic becomes an ordinary one
                topic = self.image.topic(named[0])
                if topic is not None and "compact" in topic.settings.get("cleanup_policy", ""):
                    last = {each.key: at for at, each in sorted(ledger.items())}
                    self.judge.ledgers[named] = {at: ledger[at] for at in last.values() if ledger[at].value}
            found = rebuild([take_inventory(it.disk, Path(DATA)) for it in self.cluster.brokers.values()])
            names = {
                "cluster_id": found.cluster_id,
                "cluster_epoch": found.cluster_epoch,
                "coordinator_id": 1,
            }
            address, now_ms = self.cluster.coordinator_addresses[0], host.disk.now_ms()
            write_rebuilt(
                host.disk, Path(DATA), self.rng, found.records(), address=address, now_ms=now_ms, **names
            )
        else:
            recover_by_force(host.disk, Path(DATA), self.rng, now_ms=host.disk.now_ms(), after_epoch=epoch)
        await self.cluster.start()
        await self.until(
            lambda: self.image.cluster_epoch > epoch and not self.image.offline_partition_count,
            NO_WAIT,
            "elections",
        )

    async def adopt(self):
        self.judge.is_held = False
        await self.admin.adopt_bucket(timeout_ms=PATIENCE_MS)

    async def ignore(self):
        folder = self.image.tier_store.folder or self.image.cluster_id
        self.judge.foreign += (f"{folder}/",)
        self.judge.is_held, self.judge.may_start_over = False, True
        await self.admin.ignore_bucket(timeout_ms=PATIENCE_MS)

    def lose(self, key):
        """Take an object or a manifest out of the bucket."""
        self.judge.expects_damage = self.judge.may_start_over = True
        self.judge.forget_pointers()
        self.judge.lost.add(key)
        del self.bucket.objects[key]

    async def repair(self, lost, **options):
        """Repair the bucket, which has lost the offsets `lost`, and return what is gone, by partition."""
        options["timeout_ms"] = PATIENCE_MS
        gone = {}
        while (plan := await self.admin.repair_tier(validate_only=True, **options)).details:
            for each in (await self.admin.repair_tier(plan=plan, **options)).details:
                gone.setdefault((each.topic, each.partition), set()).update(each.offsets or ())
        for named, offsets in gone.items():
            require(offsets <= set(lost.get(named, ())), LISTED, f"{named} has given up {sorted(offsets)}")
            for offset in offsets:
                self.judge.ledgers[named].pop(offset, None)
        self.judge.expects_damage = False
        self.judge.forget_pointers()
        self.judge.pointers_changed(self.image, self.now_s)
        return {named: each for named, each in gone.items() if each}

    def entries(self, topic, partition=0):
        """Return the objects that the partition's pointer covers, by key."""
        pointer = self.pointer(topic, partition)
        folder = folder_of(self.image, self.image.topic(topic), pointer)
        manifest = (
            self.judge.load(f"{folder}/{pointer.manifest}").manifest if pointer.manifest else TierManifest()
        )
        return {f"{folder}/{each.name}": each for each in covered_by(manifest, pointer).objects}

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
        """What only the newest backup needs goes too, once the limit for that has passed."""
        with patch.object(keeping, "NEWEST_BACKUP_MS", 0):
            await self.until(
                lambda: not self.judge.orphans(self.image), NO_ORPHANS, lambda: self.judge.orphans(self.image)
            )
