"""Has brokers hash their replicas, and waits for each hash as long as it advances."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from contextlib import suppress

from streamkeep._cluster.client import Client
from streamkeep_common.errors import StreamkeepError, TimedOutError, raise_if_error
from streamkeep_common.methods import HASH_REPLICAS
from streamkeep_common.progress import OnProgress, ProgressDeadline
from streamkeep_common.tasks import cancel_and_wait, start_task
from streamkeep_proto.v1.replication_pb2 import HashProgress, HashReplica, HashReplicasRequest, ReplicaHash

HASH_TIMEOUT_S = 300.0
"""How long a hash may make no progress, unless the request timeout is longer."""

POLL_S = 1.0
_UNLIMITED_S = 7 * 86_400.0


class Hashes:
    """The hashes of one verification. `on_progress` gets the bytes that all brokers have read for them."""

    def __init__(self, client: Client, on_progress: OnProgress) -> None:
        self._client = client
        self._on_progress = on_progress
        self._expected: dict[Hashable, int] = {}
        self._read_bytes = self._total_bytes = 0

    def expect(self, address: str, topic_id: bytes, partition: int, size_bytes: int) -> None:
        """Count a replica in the total before its hash begins."""
        key = address, topic_id, partition
        self._total_bytes += size_bytes - self._expected.get(key, 0)
        self._expected[key] = size_bytes

    async def of(self, address: str, asked: HashReplica) -> ReplicaHash:
        """Return a replica's hash. Raises the broker's error, or TimedOutError if the hash stalls."""
        client, request = self._client, HashReplicasRequest(replicas=[asked])
        request.replicas[0].hash_id = client.rng.randrange(1, 2**64)
        deadline = ProgressDeadline(max(HASH_TIMEOUT_S, client.request_timeout_s), client.clock)
        last = HashProgress(total_bytes=self._expected.pop((address, asked.topic_id, asked.partition), 0))

        def take(progress: HashProgress) -> None:
            if progress.is_queued or progress.read_bytes != last.read_bytes:
                deadline.advance()
            self._read_bytes += progress.read_bytes - last.read_bytes
            self._total_bytes += progress.total_bytes - last.total_bytes
            last.CopyFrom(progress)
            self._on_progress(self._read_bytes, self._total_bytes)

        polling = start_task(self._poll(address, request.replicas[0], take))
        try:
            async with deadline.enforced():
                answer = await client.call_broker(address, HASH_REPLICAS, request, timeout_s=_UNLIMITED_S)
        except TimeoutError:
            raise TimedOutError(
                f"the broker at {address} reported no progress in hashing its replica for "
                f"{deadline.timeout_s:g} s, after reading {last.read_bytes:,} bytes"
            ) from None
        finally:
            await cancel_and_wait(polling)
            take(HashProgress(read_bytes=last.total_bytes, total_bytes=last.total_bytes))
        (replica,) = answer.replicas
        raise_if_error(replica.error)
        return replica

    async def _poll(self, address: str, asked: HashReplica, take: Callable[[HashProgress], None]) -> None:
        item = HashReplica(topic_id=asked.topic_id, partition=asked.partition, progress_of=asked.hash_id)
        while True:
            await self._client.clock.sleep(POLL_S)
            with suppress(StreamkeepError):  # The deadline reports a broker that stays silent.
                answer = await self._client.call_broker(
                    address, HASH_REPLICAS, HashReplicasRequest(replicas=[item])
                )
                if answer.replicas[0].HasField("progress"):
                    take(answer.replicas[0].progress)
