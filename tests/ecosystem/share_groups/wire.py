"""The requests of a share group and of its members, encoded by kio, for a cluster of one broker."""

import base64
import uuid
from contextlib import ExitStack, closing

from kio.schema.errors import ErrorCode

from tests.ecosystem.script import LIST_GROUPS, METADATA, SET, code, eventually
from tests.ecosystem.wire_client import WireClient, batch, records_of

HEARTBEAT, DESCRIBE, SHARE_FETCH, SHARE_ACKNOWLEDGE = (76, 1), (77, 1), (78, 2), (79, 2)
DESCRIBE_OFFSETS, ALTER_OFFSETS, DELETE_OFFSETS = (90, 1), (91, 0), (92, 0)
GROUP = 32
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
BATCH_OPTIMIZED, RECORD_LIMIT = range(2)
CLOSING = LEAVING = -1
WAIT_MS = 300

START, LOCK, LIMIT = "share.auto.offset.reset", "share.record.lock.duration.ms", "share.delivery.count.limit"
RENEWAL = "share.renew.acknowledge.enable"


class Group(ExitStack):
    """A new topic, and a share group of the same name. A config whose value is None keeps its default."""

    def __init__(self, client, name, records=0, configs=()):
        super().__init__()
        self.client, self.name = client, name
        client.create(name)
        client.open_group(name)
        self.topic_id = client.call(METADATA, topics=[{"name": name}]).topics[0].topic_id
        for key, value in ({START: "earliest"} | dict(configs)).items():
            assert value is None or self.configure(key, value) == "NONE", f"{key}={value} was refused"
        if records:
            self.produce(records)

    def configure(self, key, value):
        result = self.client.alter(self.name, (SET, key, str(value)), kind=GROUP)
        if result == "NONE":
            eventually(lambda: self.config(key), lambda found: found and found[0] == str(value))
        return result

    def config(self, key):
        """Return the value and its source."""
        return self.client.configs(self.name, key, kind=GROUP)[1].get(key)

    def produce(self, count, partition=0, **options):
        data = batch(*[b"v"] * count, **options)
        eventually(lambda: self.client.produce(self.name, data, partition), lambda found: found[0] == "NONE")

    def stranger(self):
        """Return a member that has not joined."""
        return self.enter_context(closing(Member(self)))

    def member(self):
        member = self.stranger()
        member.wait_for_assignment()
        return member

    def described(self, name=None):
        (found,) = self.client.call(DESCRIBE, group_ids=[name or self.name]).groups
        members = [
            (each.client_id, topic.topic_name, sorted(topic.partitions))
            for each in found.members
            for topic in each.assignment.topic_partitions
        ]
        return code(found), found.group_state, members

    def listed(self, **filters):
        groups = self.client.call((LIST_GROUPS[0], 5), **filters).groups
        own = (each for each in groups if each.group_id.startswith(self.name))
        return [(each.group_id, each.protocol_type, each.group_type, each.group_state) for each in own]

    def offsets(self, topic=None, partition=0):
        """Return the error, and each partition's error, start offset and lag."""
        topics = topic and [{"topic_name": topic, "partitions": [partition]}]
        (found,) = self.client.call(
            DESCRIBE_OFFSETS, groups=[{"group_id": self.name, "topics": topics}]
        ).groups
        return code(found), [
            (code(it), it.start_offset, it.lag) for each in found.topics for it in each.partitions
        ]

    def lag(self):
        """Omit the start offset, which in Kafka is one acknowledgement behind."""
        return [lag for _, _, lag in self.offsets()[1]]

    def alter_offset(self, offset, topic=None, partition=0):
        partitions = [{"partition_index": partition, "start_offset": offset}]
        topics = [{"topic_name": topic or self.name, "partitions": partitions}]
        response = self.client.call(ALTER_OFFSETS, group_id=self.name, topics=topics)
        return code(response), [code(it) for each in response.responses for it in each.partitions]

    def delete_offsets(self, topic=None):
        topics = [{"topic_name": topic or self.name}]
        response = self.client.call(DELETE_OFFSETS, group_id=self.name, topics=topics)
        return code(response), list(map(code, response.responses))


class Member(WireClient):
    """A member and its share session. An acknowledgement is a first offset, a last offset and their types."""

    def __init__(self, group):
        super().__init__(group.client.address)
        self._group = group
        member_id = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        self._identity = {"group_id": group.name, "member_id": member_id}
        self.epoch = self.session_epoch = 0
        self.partitions = []

    def heartbeat(self, **fields):
        request = {"member_epoch": self.epoch, "subscribed_topic_names": [self._group.name]}
        response = self.call(HEARTBEAT, **self._identity | request | fields)
        if not response.error_code:
            self.epoch = response.member_epoch
        if response.assignment:
            self.partitions = [it for each in response.assignment.topic_partitions for it in each.partitions]
        return response

    def wait_for_assignment(self, partitions=1):
        eventually(self.heartbeat, lambda _response: len(self.partitions) == partitions)

    def leave(self):
        return code(self.heartbeat(member_epoch=LEAVING, subscribed_topic_names=None))

    def fetch(self, *acknowledgements, count=500, **fields):
        limits = {"max_wait": WAIT_MS, "min_bytes": 1, "max_records": count, "batch_size": count}
        return self._call(
            SHARE_FETCH, acknowledgements, **limits | {"share_acquire_mode": RECORD_LIMIT} | fields
        )

    def fetched(self, *acknowledgements, **fields):
        """Fetch once, and return all errors and the acquired ranges."""
        response = self.fetch(*acknowledgements, **fields)
        found = partitions_of(response)
        errors = [code(each) for each in (response, *found) if each.error_code]
        refused = (each.acknowledge_error_code for each in found if each.acknowledge_error_code)
        return errors + [f"acknowledgement: {ErrorCode(each).name.upper()}" for each in refused], ranges_of(
            found
        )

    def take(self, **fields):
        """Fetch until some records are acquired, and return their ranges."""
        return eventually(lambda: self.fetched(**fields)[1], bool)

    def acknowledge(self, *acknowledgements, **fields):
        response = self._call(SHARE_ACKNOWLEDGE, acknowledgements, **fields)
        return [code(each) for each in (response, *partitions_of(response)) if each.error_code]

    def _call(self, api, acknowledgements, partition=0, **fields):
        batches = [
            {"first_offset": first, "last_offset": last, "acknowledge_types": types}
            for first, last, *types in acknowledgements
        ]
        partitions = [{"partition_index": partition, "acknowledgement_batches": batches}]
        topics = [{"topic_id": self._group.topic_id, "partitions": partitions}]
        request = self._identity | {"share_session_epoch": self.session_epoch, "topics": topics} | fields
        response = self.call(api, **request)
        if not response.error_code:
            self.session_epoch = request["share_session_epoch"] + 1
        return response


def partitions_of(response):
    return [each for topic in response.responses for each in topic.partitions]


def ranges_of(partitions):
    """Return the first offset, last offset and delivery count of each run of records that a client gets."""
    delivered = [
        (record.offset, acquired.delivery_count)
        for each in partitions
        for record in records_of(each.records)
        for acquired in each.acquired_records
        if acquired.first_offset <= record.offset <= acquired.last_offset
    ]
    ranges = []
    for offset, count in delivered:
        is_next = ranges and ranges[-1][1:] == (offset - 1, count)
        ranges.append((ranges.pop()[0] if is_next else offset, offset, count))
    return ranges
