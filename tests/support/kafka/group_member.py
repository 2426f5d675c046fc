"""Group members that send each request when the test says so, over a `RawClient`."""

from streamkeep_broker.groups.consumer_protocol import encode_subscription
from streamkeep_broker.kafka.wire import consumer_groups
from streamkeep_broker.kafka.wire import group_offsets as offsets
from streamkeep_broker.kafka.wire import groups as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode


class RawMember:
    """A classic member that uses each API's version closest to `version`, and subscribes to `orders`."""

    def __init__(
        self, client, group, *, version=99, instance_id=None, protocol_type="consumer", metadata=None
    ):
        self.client, self.group, self.version, self.instance_id = client, group, version, instance_id
        self.protocol_type, self.metadata = protocol_type, metadata or encode_subscription(["orders"])
        self.member_id, self.generation = "", -1

    async def start(self, assignment=b""):
        """Become the only member of a stable group."""
        assert (await self.join()).error_code == 0
        assert (await self.sync({self.member_id: assignment})).error_code == 0
        return self

    async def join(self):
        response = await self.join_once()
        return await self.join_once() if response.error_code == ErrorCode.MEMBER_ID_REQUIRED else response

    async def join_once(self, **changes):
        fields = {
            "group_id": self.group,
            "session_timeout_ms": 600_000,
            "rebalance_timeout_ms": 600_000,
            "member_id": self.member_id,
            "group_instance_id": self.instance_id,
            "protocol_type": self.protocol_type,
            "protocols": [wire.JoinGroupRequestProtocol(name="range", metadata=self.metadata)],
        }
        response = await self._call(wire.JOIN_GROUP, wire.JoinGroupRequest(**fields | changes))
        self.member_id, self.generation = response.member_id, response.generation_id
        return response

    async def sync(self, assignments=None):
        listed = [
            wire.SyncGroupRequestAssignment(member_id=member_id, assignment=assignment)
            for member_id, assignment in (assignments or {}).items()
        ]
        request = wire.SyncGroupRequest(**self._identity(), generation_id=self.generation, assignments=listed)
        return await self._call(wire.SYNC_GROUP, request)

    async def heartbeat(self):
        request = wire.HeartbeatRequest(**self._identity(), generation_id=self.generation)
        return (await self._call(wire.HEARTBEAT, request)).error_code

    async def commit(self, positions):
        return await commit(
            self.client,
            self.group,
            positions,
            version=max(self._version(offsets.OFFSET_COMMIT), 1),  # Version 0 cannot name a member.
            generation_id_or_member_epoch=self.generation,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
        )

    async def leave(self):
        member = wire.MemberIdentity(member_id=self.member_id, group_instance_id=self.instance_id)
        request = wire.LeaveGroupRequest(group_id=self.group, member_id=self.member_id, members=[member])
        response = await self._call(wire.LEAVE_GROUP, request)
        return response.error_code or sum(each.error_code for each in response.members)

    def _identity(self):
        return {"group_id": self.group, "member_id": self.member_id, "group_instance_id": self.instance_id}

    def _version(self, api):
        return min(max(self.version, api.min_version), api.max_version)

    async def _call(self, api, request):
        return await self.client.call(api, request, self._version(api))


class RawConsumer:
    """A KIP-848 member that subscribes to `orders`. Its requests return their error codes."""

    def __init__(self, client, group, member_id, *, version=None, instance_id=None):
        self.client, self.group, self.version = client, group, version
        self.member_id, self.instance_id = member_id, instance_id
        self.epoch, self.assignment, self.interval_ms = 0, [], 0

    @property
    def partitions(self):
        return [number for topic in self.assignment for number in topic.partitions]

    async def start(self, **changes):
        assert (await self.join(**changes), await self.acknowledge()) == (0, 0)
        return self

    async def join(self, **changes):
        fields = {"member_epoch": 0, "rebalance_timeout_ms": 600_000, "topic_partitions": []}
        return await self.send(**fields | {"subscribed_topic_names": ["orders"]} | changes)

    async def acknowledge(self):
        return await self.send(topic_partitions=self.assignment)

    async def send(self, **changes):
        fields = {"group_id": self.group, "member_id": self.member_id, "instance_id": self.instance_id}
        request = consumer_groups.ConsumerGroupHeartbeatRequest(
            **fields | {"member_epoch": self.epoch} | changes
        )
        response = await self.client.call(consumer_groups.CONSUMER_GROUP_HEARTBEAT, request, self.version)
        if not response.error_code:
            self.member_id, self.epoch = response.member_id, response.member_epoch
            self.interval_ms = response.heartbeat_interval_ms
        if response.assignment is not None:
            self.assignment = response.assignment.topic_partitions
        return response.error_code

    async def commit(self, *partitions, epoch=None, version=None):
        sender = {"member_id": self.member_id, "generation_id_or_member_epoch": epoch or self.epoch}
        positions = {("orders", number): 1 for number in partitions}
        return await commit(self.client, self.group, positions, version=version, **sender)


async def commit(client, group, positions, *, version=None, metadata=None, leader_epoch=-1, **sender):
    """Commit offsets by topic and partition, and return their error codes."""
    topics = [
        offsets.OffsetCommitRequestTopic(
            name=topic,
            partitions=[
                offsets.OffsetCommitRequestPartition(
                    partition_index=number,
                    committed_offset=offset,
                    committed_leader_epoch=leader_epoch,
                    committed_metadata=metadata,
                )
            ],
        )
        for (topic, number), offset in positions.items()
    ]
    request = offsets.OffsetCommitRequest(group_id=group, topics=topics, **sender)
    response = await client.call(offsets.OFFSET_COMMIT, request, version)
    return [each.error_code for topic in response.topics for each in topic.partitions]


async def committed(client, group, partitions, *, version=9):
    """Return the committed offsets of these topics and partitions. A failure takes the place of its offset,
    or of the whole list."""
    topics = [
        offsets.OffsetFetchRequestTopic(name=topic, partition_indexes=[number])
        for topic, number in partitions
    ]
    groups = [offsets.OffsetFetchRequestGroup(group_id=group, topics=topics)]
    request = offsets.OffsetFetchRequest(group_id=group, topics=topics, groups=groups)
    response = await client.call(offsets.OFFSET_FETCH, request, version)
    found = response.groups[0] if version >= 8 else response
    if found.error_code:
        return ErrorCode(found.error_code)
    results = {
        (topic.name, each.partition_index): each for topic in found.topics for each in topic.partitions
    }
    return [
        ErrorCode(each.error_code).name if each.error_code else each.committed_offset
        for each in map(results.get, partitions)
    ]
