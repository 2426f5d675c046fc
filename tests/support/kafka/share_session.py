"""A share session on a `RawClient`, for tests that choose every acknowledgement themselves."""

import asyncio
from typing import NamedTuple

from streamkeep_broker.kafka.wire import share_records as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.groups import FIND_COORDINATOR, FindCoordinatorRequest
from streamkeep_broker.kafka.wire.share_groups import SHARE_GROUP_HEARTBEAT, ShareGroupHeartbeatRequest
from tests.support.kafka.batches import split_batches
from tests.support.waiting import DEADLINE_S

GAP, ACCEPT, RELEASE, REJECT, RENEW = wire.AcknowledgeType


class Acquired(NamedTuple):
    topic_id: bytes
    partition: int
    offset: int
    delivery_count: int
    value: bytes | None


async def subscribe(clients, group, topics):
    """Create the group's queues, given a client for each broker id. Returns the partitions by topic id."""
    async with asyncio.timeout(DEADLINE_S):
        while True:
            found = await clients[1].call(FIND_COORDINATOR, FindCoordinatorRequest(key=group), 3)
            if not found.error_code:
                join = ShareGroupHeartbeatRequest(
                    group_id=group, member_id="founder", member_epoch=0, subscribed_topic_names=topics
                )
                assigned = (await clients[found.node_id].call(SHARE_GROUP_HEARTBEAT, join)).assignment
                if assigned and len(assigned.topic_partitions) == len(topics):
                    return {each.topic_id: each.partitions for each in assigned.topic_partitions}
            await asyncio.sleep(0.1)


def partitions_of(response):
    return [(topic.topic_id, each) for topic in response.responses for each in topic.partitions]


def errors_of(response):
    parts = [response, *(each for _, each in partitions_of(response))]
    codes = (getattr(each, name, 0) for each in parts for name in ("error_code", "acknowledge_error_code"))
    return {ErrorCode(code) for code in codes if code}


def records_of(response):
    """Return the acquired records. Asserts that ascending batches have exactly those, in the same order."""
    found = []
    for topic_id, each in partitions_of(response):
        counts = [
            (at, run.delivery_count)
            for run in each.acquired_records
            for at in range(run.first_offset, run.last_offset + 1)
        ]
        records, end = [], 0
        for batch in split_batches(bytes(each.records)):
            assert batch.base_offset >= end, (
                f"the batch at {batch.base_offset} follows one that ends at {end}"
            )
            records, end = [*records, *batch], batch.base_offset + batch.last_offset_delta + 1
        assert [record.offset for record in records] == [at for at, _ in counts], counts
        found += (
            Acquired(topic_id, each.partition_index, *count, record.value)
            for count, record in zip(counts, records, strict=True)
        )
    return found


class RawSession:
    """`partitions` are by topic id. Acknowledgements map each `Acquired` to its type."""

    def __init__(self, client, group, member_id, partitions):
        self.client, self.partitions, self.epoch = client, partitions, 0
        self._names = {"group_id": group, "member_id": member_id}

    async def fetch(self, acknowledgements=None, **fields):
        fields = {"max_wait_ms": 500, "min_bytes": 1, "max_bytes": 2**26, "max_records": 500} | fields
        return await self._call(
            wire.SHARE_FETCH, acknowledgements or {}, {} if self.epoch else self.partitions, fields
        )

    async def poll(self, acknowledgements=None, **fields):
        """Fetch once, without an error, and return the records."""
        response = await self.fetch(acknowledgements, **fields)
        assert not errors_of(response), response
        return records_of(response)

    async def take(self, count, **fields):
        """Fetch until there are `count` records, also while their host is unavailable."""
        records = []
        async with asyncio.timeout(DEADLINE_S):
            while len(records) < count:
                response = await self.fetch(max_records=count - len(records), **fields)
                assert errors_of(response) <= {ErrorCode.NOT_LEADER_OR_FOLLOWER}, response
                records += records_of(response)
        return records

    async def acknowledge(self, acknowledgements, *, closes=False):
        self.epoch = -1 if closes else self.epoch
        return await self._call(
            wire.SHARE_ACKNOWLEDGE, acknowledgements, {}, {"is_renew_ack": RENEW in acknowledgements.values()}
        )

    async def settle(self, records, kind):
        """Acknowledge all records alike, and return the errors."""
        return errors_of(await self.acknowledge(dict.fromkeys(records, kind)))

    async def _call(self, api, acknowledgements, added, fields):
        named = {topic_id: {each: [] for each in partitions} for topic_id, partitions in added.items()}
        for (topic_id, partition, offset, *_), kind in sorted(acknowledgements.items()):
            batches = named.setdefault(topic_id, {}).setdefault(partition, [])
            if not batches or batches[-1].last_offset != offset - 1:
                batches.append(
                    wire.AcknowledgementBatch(first_offset=offset, last_offset=0, acknowledge_types=[])
                )
            batches[-1].last_offset = offset
            batches[-1].acknowledge_types.append(kind)
        topics = [
            wire.ShareTopic(
                topic_id=topic_id,
                partitions=[
                    wire.SharePartition(partition_index=index, acknowledgement_batches=each)
                    for index, each in partitions.items()
                ],
            )
            for topic_id, partitions in named.items()
        ]
        response = await self.client.call(
            api, api.request(**self._names, share_session_epoch=self.epoch, topics=topics, **fields)
        )
        self.epoch = 0 if response.error_code else self.epoch + 1
        return response
