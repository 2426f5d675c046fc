"""Stores connectors' offsets as JSON in the offsets topic."""
# A record's key is `<connector id>/<part>`, where a part is like a source partition in Kafka Connect. A dict
# offset that is stored entry by entry uses `<connector id>/<part>/<entry>`. Part and entry are
# percent-encoded. All keys of a connector are in one partition.

from __future__ import annotations

import hashlib
import json
import zlib
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote, unquote

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import Loader, load
from streamkeep.connect.control.topics import OFFSETS_PARTITIONS, OFFSETS_TOPIC
from streamkeep.connect.errors import Refused
from streamkeep.offsets import Isolation
from streamkeep.producer.delivery import Deliveries
from streamkeep.producer.producer import Producer
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.limits import KIB, MAX_TRANSACTIONAL_ID

MAX_OFFSET_BYTES = 512 * KIB

OffsetKey = tuple[str, ...]
"""Identifies one of a connector's values in the offsets topic.

A source uses `(part,)`, where a part is like a source partition in Kafka Connect, or `(part, dict key)` for
one entry of a dict offset. A sink uses other keys for backups of its offsets and settings.
"""


class OffsetStore:
    """Reads and writes one connector's offsets in the offsets topic."""

    def __init__(self, client: Client, connector_id: str) -> None:
        self._client = client
        self._id = connector_id
        self._partition = TopicPartition(
            OFFSETS_TOPIC, zlib.crc32(connector_id.encode()) % OFFSETS_PARTITIONS
        )

    def transactional_id(self, part: str) -> str:
        name = f"connect.{self._id}.{_quote(part)}"
        if len(name) <= MAX_TRANSACTIONAL_ID:
            return name
        return f"connect.{self._id}.#{hashlib.sha256(name.encode()).hexdigest()}"

    async def read(
        self, *, wait: bool = True, isolation: Isolation = "read_committed"
    ) -> dict[OffsetKey, Any]:
        """Return the connector's stored offsets by key.

        With `wait`, first wait for open transactions in the offsets topic. Without it, the result may be
        outdated.
        """
        # Connectors share partitions, so another connector's open transaction can hide our latest commit.
        prefix = f"{self._id}/".encode()
        found = await load(self._client, self._partition, prefix=prefix, wait=wait, isolation=isolation)
        return {_parse_key(key): json.loads(value) for key, value in found.items()}

    async def is_from_other_cluster(self) -> bool:
        """Return whether a mirror copied the connector's offsets here, and it has stored none since."""
        prefix = f"{self._id}/".encode()
        keys: list[bytes | None] = []
        topic = await self._client.metadata.topic(OFFSETS_TOPIC, timeout_s=self._client.request_timeout_s)
        branch = topic.branch_offset(self._partition.partition)
        if branch is None:
            return False
        async with Loader(self._client, lambda batch: keys.extend(batch.keys or ())) as loader:
            await loader.assign({self._partition: branch})
            await loader.catch_up(wait=False)
        return not any(key is not None and key.startswith(prefix) for key in keys)

    async def send(self, producer: Producer, offsets: Mapping[OffsetKey, object]) -> Deliveries:
        """Send the offsets with `producer`, in its transaction if it has one. A value of None deletes the
        key."""
        keys = ["/".join([self._id, *map(_quote, key)]).encode() for key in offsets]
        values = [None if each is None else encode_offset(each) for each in offsets.values()]
        return await producer.send_many(OFFSETS_TOPIC, values, keys=keys, partition=self._partition.partition)

    async def write(self, offsets: Mapping[OffsetKey, object]) -> None:
        """Write the offsets outside any transaction, and wait until they are stored."""
        async with Producer(self._client) as producer:
            await (await self.send(producer, offsets))

    async def fence(self) -> None:
        """Fence the source's transactional producers, which ends the transactions of crashed or hung
        tasks."""
        known = await self.read(wait=False)
        for part in sorted({"", *(key[0] for key in known)}):
            async with Producer(self._client, transactional_id=self.transactional_id(part)):
                pass  # Starting a producer fences its predecessor.

    async def delete(self) -> None:
        await self.write(
            dict.fromkeys(await self.read(isolation="read_uncommitted") | await self.read(wait=False))
        )


def encode_offset(offset: object) -> bytes:
    try:
        encoded = json.dumps(offset, separators=(",", ":")).encode()
    except (TypeError, ValueError) as error:
        raise Refused(f"the source's offset is not JSON: {error}") from None
    if len(encoded) > MAX_OFFSET_BYTES:
        raise Refused(f"the source's offset has {len(encoded):,} bytes, and the limit is 512 KiB")
    return encoded


def _quote(text: str) -> str:
    return quote(text, safe="", errors="surrogatepass")


def _parse_key(key: bytes) -> OffsetKey:
    return tuple(unquote(piece, errors="surrogatepass") for piece in key.decode().split("/")[1:])
