"""A year of flights in a tiered topic, on real processes and MinIO, through kills, an outage and damage.

    python -m tests.trials.tier [--file flights.csv.gz] [--outage SECONDS]

The judge is the list of rows that were sent: the SDK and librdkafka must both read exactly that list.
"""

import argparse
import asyncio
import json
import tempfile
from contextlib import asynccontextmanager
from pathlib import Path

import confluent_kafka

from streamkeep import Consumer, Producer
from streamkeep.errors import CorruptLogError
from streamkeep_common.limits import MIB
from streamkeep_local.plan import KAFKA_LISTEN
from tests.support.ports import reserve_address
from tests.support.streams import flights
from tests.support.tiered_cluster import URL, tiered_cluster

TOPIC = "flights"
PARTITIONS = 2
LOCAL_BYTES = 8 * MIB
KILLS = 4
CHUNK_ROWS = 2_000
READ_TIMEOUT_S = 120
KAFKA = {"listeners.kafka.protocol": "kafka"}
SETTINGS = {
    "tier": "on",
    "retention_ms": -1,
    "local_retention_bytes": LOCAL_BYTES // PARTITIONS,
    "segment_bytes": MIB,
    "tier_upload_ms": 2_000,
}


class Trial:
    def __init__(self, tiered):
        self.tiered, self.cluster, self.admin = tiered, tiered.cluster, tiered.admin
        self.sent = [[] for _ in range(PARTITIONS)]

    async def send(self, producer, values):
        """Raises if a record is not acknowledged."""
        for start in range(0, len(values), CHUNK_ROWS):
            chunk, partition = values[start : start + CHUNK_ROWS], start // CHUNK_ROWS % PARTITIONS
            await (await producer.send_many(TOPIC, chunk, partition=partition))
            self.sent[partition] += chunk

    async def read(self, partition, start=0, end=None):
        end, values = end or len(self.sent[partition]), []
        async with Consumer(self.tiered.bootstrap) as consumer:
            await consumer.assign({(TOPIC, partition): start or "earliest"})
            async for batch in consumer.batches():
                values += batch.values
                if start + len(values) >= end:
                    return values
        raise AssertionError("the consumer ended")

    async def read_all(self):
        return [await self.read(partition) for partition in range(PARTITIONS)]

    def read_with_kafka(self):
        servers = ",".join(each.flags[KAFKA_LISTEN] for each in self.cluster.brokers.values())
        consumer = confluent_kafka.Consumer(
            {
                "bootstrap.servers": servers,
                "group.id": "trial",
                "enable.auto.commit": False,
                "auto.offset.reset": "error",
                "check.crcs": True,
            }
        )
        start = confluent_kafka.OFFSET_BEGINNING
        consumer.assign(
            [confluent_kafka.TopicPartition(TOPIC, number, start) for number in range(PARTITIONS)]
        )
        values = [[] for _ in range(PARTITIONS)]
        try:
            while sum(map(len, values)) < sum(map(len, self.sent)):
                first = consumer.poll(READ_TIMEOUT_S)
                assert first is not None, f"librdkafka stopped after {list(map(len, values))} records"
                for message in (first, *consumer.consume(10_000, 0)):
                    assert message.error() is None, message.error()
                    assert message.offset() == len(values[message.partition()])
                    values[message.partition()].append(message.value())
        finally:
            consumer.close()
        return values

    async def kill_leaders_during_uploads(self, values):
        share, during = -(-len(values) // KILLS), 0
        async with Producer(self.tiered.bootstrap, compression="none") as producer:
            for kill in range(KILLS):
                [topic] = await self.admin.describe_topics([TOPIC])
                leader = self.cluster.brokers[topic.partitions[kill % PARTITIONS].leader]
                sending = asyncio.create_task(self.send(producer, values[kill * share : (kill + 1) * share]))
                during += await self._until_upload(kill % PARTITIONS, sending)
                await leader.kill()
                await sending
                await self.cluster.start(leader)
                await self.admin.wait_until_in_sync(timeout_ms=120_000)
        assert during, "no leader was killed during an upload"
        await self.tiered.uploaded(TOPIC)
        limit = LOCAL_BYTES // PARTITIONS + 2 * MIB
        found = await self.tiered.until(TOPIC, lambda each: each.local_bytes <= limit, 60)
        await self.tiered.until(TOPIC, lambda each: each.fullest_replica_bytes <= limit + 2 * MIB, 60)
        assert all(each.local_start_offset > each.start_offset == 0 for each in found), found
        local, uploaded = sum(each.local_bytes for each in found), sum(each.uploaded_bytes for each in found)
        print(
            f"{KILLS} leaders killed, {during} as an object arrived: {uploaded / MIB:.0f} MiB in the bucket"
        )
        print(f"{local / MIB:.1f} MiB on the leaders' disks")

    async def _until_upload(self, partition, sending):
        """Return true as soon as a new object of the partition appears, and so before its manifest does."""
        data = self.cluster.folder / "s3" / "data"
        pattern = f"archive/prod/*/{TOPIC}-*/{partition}/*.log"
        before = set(data.glob(pattern))
        while not sending.done():
            if set(data.glob(pattern)) - before:
                return True
            await asyncio.sleep(0.002)
        return False

    async def read_back(self):
        assert await asyncio.wait_for(self.read_all(), READ_TIMEOUT_S) == self.sent, (
            "the SDK read other records"
        )
        assert await asyncio.to_thread(self.read_with_kafka) == self.sent, "librdkafka read other records"
        verified = await self.admin.verify_tier(deep=True, open_bucket=self.tiered.open_bucket)
        assert verified.faults == []
        count = sum(map(len, self.sent))
        print(f"{count:,} records read back equal by the SDK and librdkafka, from {verified.objects} objects")

    async def restart_brokers(self):
        """This also empties their caches."""
        for broker in self.cluster.brokers.values():
            assert (status := await broker.stop()) == 0, f"{broker.name} exited with status {status}"
            await self.cluster.start(broker)
            await self.admin.wait_until_in_sync(timeout_ms=120_000)

    async def outage(self, values, seconds):
        await self.restart_brokers()
        print("every broker exited with status 0 after uploads and downloads")
        end, rounds = len(self.sent[0]), max(1, round(seconds))
        self.tiered.s3.__exit__()
        try:
            reading = asyncio.create_task(self.read(0, end=end))
            async with Producer(self.tiered.bootstrap, compression="none") as producer:
                for _ in range(rounds):
                    await asyncio.gather(self.send(producer, values[: 2 * CHUNK_ROWS]), asyncio.sleep(1))
            assert not reading.done(), f"the reader did not wait: {reading.exception() or 'it ended'}"
            assert await asyncio.wait_for(self.read(0, start=end), READ_TIMEOUT_S) == self.sent[0][end:]
            states = {each.state for each in await self.tiered.until(TOPIC, lambda it: it.state != "ok", 60)}
        finally:
            await asyncio.to_thread(self.tiered.s3.__enter__)
        assert (await asyncio.wait_for(reading, READ_TIMEOUT_S))[:end] == self.sent[0][:end]
        await self.tiered.uploaded(TOPIC)
        print(
            f"MinIO stopped for {rounds} s: no producer error, status {states}; the reader waited and resumed"
        )

    @asynccontextmanager
    async def _bucket(self):
        bucket = self.tiered.open_bucket(URL)
        try:
            yield bucket
        finally:
            await bucket.close()

    async def damage(self):
        await self.restart_brokers()
        async with self._bucket() as bucket:
            everything = [each.name for each in await bucket.list_objects() if each.name.endswith(".log")]
            firsts = [[name for name in everything if f"/{number}/{0:020}-" in name] for number in (0, 1)]
            originals = {name: await bucket.get(name) for names in firsts for name in names}
            for name in firsts[0]:  # A killed leader may have left an orphan with the same first offset.
                data = bytearray(originals[name])
                data[len(data) // 2] ^= 1
                await bucket.put(name, bytes(data))
            for name in firsts[1]:
                await bucket.delete(name)
            await self._expect_named(firsts)
            for name, data in originals.items():
                await bucket.put(name, data)
        await asyncio.sleep(6)  # Brokers remember a bad object for five seconds.
        assert await asyncio.wait_for(self.read_all(), READ_TIMEOUT_S) == self.sent
        print("a flipped byte and a missing object were named, no replica was damaged, and repair ended it")

    async def _expect_named(self, firsts):
        [before] = await self.admin.describe_topics([TOPIC])
        verified = await self.admin.verify_tier(deep=True, open_bucket=self.tiered.open_bucket)
        assert [each.problem.partition(":")[0] for each in verified.faults] == ["damaged", "missing"], (
            verified
        )
        for partition, fault in enumerate(verified.faults):
            assert fault.name in firsts[partition]
            [outcome] = await asyncio.gather(
                asyncio.wait_for(self.read(partition), 30), return_exceptions=True
            )
            assert isinstance(outcome, CorruptLogError), f"the reader got {type(outcome).__name__}"
            assert fault.name in str(outcome), outcome
        await self.tiered.until(TOPIC, lambda each: each.state == "unreadable", 10)
        compared = await self.admin.verify_replicas([TOPIC])
        assert all(each.identical and not each.seen_wrong for each in compared), compared
        [after] = await self.admin.describe_topics([TOPIC])
        assert [(each.leader_epoch, len(each.isr)) for each in after.partitions] == [
            (each.leader_epoch, 3) for each in before.partitions
        ]

    def check_logs(self):
        for server in self.cluster.servers:
            assert self.tiered.s3.secret_key not in server.log_path.read_text(), (
                f"{server.name} logged the key"
            )


def _complaints(log):
    return [line for line in log.read_text().splitlines() if '"level": "info"' not in line]


async def run(folder, values, outage_s):
    async with tiered_cluster(
        folder, brokers=3, flags=lambda _: {KAFKA_LISTEN: reserve_address(), **KAFKA}
    ) as tiered:
        await tiered.admin.create_topic(TOPIC, partitions=PARTITIONS, replication_factor=3, settings=SETTINGS)
        trial = Trial(tiered)
        try:
            await trial.kill_leaders_during_uploads(values)
            await trial.read_back()
            await trial.outage(values, outage_s)
            await trial.damage()
            trial.check_logs()
        except BaseException:
            for broker in tiered.cluster.brokers.values():
                print(f"--- {broker.name}", *_complaints(broker.log_path)[-15:], sep="\n")
            raise


def main():
    parser = argparse.ArgumentParser(prog="make trial NAME=tier", description=__doc__)
    parser.add_argument("--file", type=Path, help="default: the demo's January, twelve times")
    parser.add_argument("--outage", type=float, default=60, metavar="SECONDS")
    arguments = parser.parse_args()
    values = [json.dumps(row).encode() for _, row in flights.load(arguments.file)]
    with tempfile.TemporaryDirectory(prefix="streamkeep-tier-") as folder:
        asyncio.run(run(Path(folder), values, arguments.outage))


if __name__ == "__main__":
    main()
