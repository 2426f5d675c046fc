"""Only brokers that are known to share a kernel, and are not meant to, get the warning about it."""

import pytest

from streamctl.reports.kernels import shared_kernels
from streamkeep.errors import UnavailableError
from streamkeep_common.limits import SHARD_ID_STEP
from streamkeep_proto.v1.broker_pb2 import LogDir
from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, PartitionInfo, TopicInfo


def found(file_systems, *, replicas=(1, 2), address="192.0.2.{}:7201", removing=(), **fields):
    brokers = [BrokerInfo(broker_id=it, address=address.format(it), **fields) for it in file_systems]
    dirs = {
        number: UnavailableError("down") if each is None else [LogDir(file_system=each)]
        for number, each in file_systems.items()
    }
    topic = TopicInfo(name="t", partitions=[PartitionInfo(replicas=replicas, removing_replicas=removing)])
    return [each.problem for each in shared_kernels(brokers, [topic], dirs)]


def test_a_kernel_is_shared_whatever_the_file_systems():
    (problem,) = found({1: "a/1", 2: "a/2"})
    assert "brokers 1, 2 run on one host" in problem and "as many hosts as there are replicas" in problem


@pytest.mark.parametrize("file_systems", [("a/1", "b/1"), ("", ""), (None, None)])
def test_kernels_that_differ_or_are_unknown_are_not_shared(file_systems):
    assert not found(dict(enumerate(file_systems, 1)))


def test_brokers_may_share_a_kernel_if_they_share_no_partition_or_soon_will_not():
    file_systems = {1: "a/1", 2: "a/1", 3: "b/1"}
    assert not found(file_systems, replicas=(1, 3))
    assert not found(file_systems, replicas=(1, 2, 3), removing=[2])


@pytest.mark.parametrize("address", ["127.0.0.{}:7201", "localhost:720{}", "[::1]:720{}"])
def test_loopback_is_exempt_by_the_address_that_brokers_use_among_themselves(address):
    file_systems = {1: "a/1", 2: "a/1"}
    assert not found(file_systems, on_loopback=True)
    assert found(file_systems, address=address, on_loopback=False)


def test_the_shards_of_a_machine_are_left_to_their_own_finding():
    shards = (1, 1 + SHARD_ID_STEP)
    assert not found(dict.fromkeys(shards, "a/1"), replicas=shards, address="machine:{}", rack="machine")
