"""Loading shards, and holding back their responses until the state is stored."""

import asyncio
from itertools import product
from unittest.mock import patch

import pytest

from streamkeep_broker.groups import topics
from streamkeep_broker.hosting.store import Store
from streamkeep_broker.transactions.host import TransactionEnvironment, TransactionHost
from streamkeep_common.errors import (
    GroupLoadingError,
    NotEnoughReplicasAfterAppendError,
    NotEnoughReplicasError,
    NotLeaderError,
    TransactionHostUnavailableError,
    UnsupportedFeatureError,
)
from streamkeep_common.topics import partition_of_group, partition_of_transactional_id
from streamkeep_proto.v1.group_records_pb2 import ConsumerMemberRecord
from tests.simulator.clock import SimClock
from tests.support.group_world import GroupWorld


class Log:
    outcome = "stored"

    def append(self, _records):
        if self.outcome == "refused":
            raise NotEnoughReplicasError("nothing was appended")
        stored = asyncio.get_running_loop().create_future()
        if self.outcome == "stored":
            stored.set_result(0)
        else:
            stored.set_exception(NotEnoughReplicasAfterAppendError("it may be stored"))
        return stored

    async def confirm(self):
        await self.append([])


@pytest.mark.parametrize("meanwhile", list(product(["refused", "in doubt"], repeat=2)))
async def test_a_doubt_is_settled_when_replicas_are_back_though_nobody_writes(meanwhile):
    """A repeated marker writes nothing, and its transaction would never end."""
    log = Log()
    store = Store(log)
    log.outcome = "in doubt"
    store.append([(b"key", None)])
    with pytest.raises(NotEnoughReplicasAfterAppendError):
        await store.wait_until_stored()
    for outcome in meanwhile:
        log.outcome = outcome
        store.retry_after_failure()
        with pytest.raises(
            NotEnoughReplicasError if outcome == "refused" else NotEnoughReplicasAfterAppendError
        ):
            await store.wait_until_stored()
    log.outcome = "stored"
    store.retry_after_failure()
    await store.wait_until_stored()
    assert not store.in_doubt


def group_host():
    host = GroupWorld(SimClock()).host
    host.resign_all()
    return host, partition_of_group("key"), GroupLoadingError


def transaction_host():
    environment = TransactionEnvironment(
        clock=SimClock(),
        retention_clock=None,
        expiration_ms=1,
        next_producer_id=None,
        send_markers=None,
        on_failure=None,
    )
    return TransactionHost(environment), partition_of_transactional_id("key"), TransactionHostUnavailableError


@pytest.mark.parametrize("make_host", [group_host, transaction_host])
async def test_a_shard_serves_only_between_its_replay_and_its_resignation(make_host):
    host, partition, loading_error = make_host()
    host.elected(partition, Log())
    with pytest.raises(loading_error, match=r"key'? is still loading"):
        host.find("key")
    assert host.is_loading and list(host) == []
    host.loaded(partition)
    assert not host.is_loading and list(host) == [host.find("key")]
    with pytest.raises(NotLeaderError, match="no longer hosts"):
        async with host.confirmed("key"):
            host.resigned(partition)
    with pytest.raises(NotLeaderError, match="does not host"):
        host.find("key")


@pytest.mark.parametrize("make_host", [group_host, transaction_host])
async def test_a_partition_with_records_of_a_newer_version_is_not_served(make_host):
    host, partition, _ = make_host()
    field_1000 = b"\xc0\x3e\x01"
    host.elected(partition, Log())
    host.replay(partition, [(b"", field_1000)])
    host.loaded(partition)
    with pytest.raises(UnsupportedFeatureError):
        host.find("key")
    assert list(host) == []


async def test_a_member_whose_leave_cannot_be_stored_is_removed_after_the_grace_period():
    world = GroupWorld(SimClock())
    world.set_topic("t", 1)
    member = world.member("a", "t")
    member.join()
    group = world.group()
    world.log.refusal = NotEnoughReplicasError("nothing was appended")
    with pytest.raises(NotEnoughReplicasError):
        member.leave()
    member.disconnect()
    world.log.refusal = None
    with patch.object(world.clock, "monotonic", return_value=world.clock.monotonic() + 1):
        member.consumers.tick()
    assert not group.members


def test_only_the_matches_of_recently_used_patterns_are_cached():
    with (
        patch.object(topics, "MAX_CACHED_PATTERNS", 2, create=True),
        patch.object(topics, "compile_pattern", wraps=topics.compile_pattern) as compile_pattern,
    ):
        resolver = topics.Topics()
        for pattern in "abacab":
            resolver.matched(ConsumerMemberRecord(subscription={"pattern": pattern}))
    assert [each.args[0] for each in compile_pattern.call_args_list] == ["a", "b", "c", "b"]
