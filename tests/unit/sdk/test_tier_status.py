"""The status of tiered storage never shows what nobody has reported as fine."""

import pytest

from streamctl.commands import backup, tier
from streamctl.reports.tier import tier_problems, topics_table
from streamkeep.admin.tier_status import tier_status
from streamkeep_common.errors import UnavailableError
from streamkeep_proto.v1.coordinator_pb2 import DescribeTierResponse, TopicTier
from streamkeep_proto.v1.metadata_pb2 import TierStoreRecord
from streamkeep_proto.v1.tier_pb2 import DescribeUploadsResponse, PartitionUploads


def status(reports, *, partitions=1, marker="m"):
    topic = TopicTier(name="t", topic_id=b"t", is_on=True, partitions=partitions)
    store = TierStoreRecord(url="s3://archive", marker=marker)
    return tier_status(DescribeTierResponse(store=store, topics=[topic]), reports)


def report(**fields):
    return DescribeUploadsResponse(partitions=[PartitionUploads(topic_id=b"t", **fields)])


@pytest.mark.parametrize(
    ("fields", "state", "is_healthy"),
    [
        ({}, "ok", True),
        ({"overdue_ms": 5_000}, "ok", True),
        ({"overdue_ms": 5_000, "problem": "refused"}, "retrying", True),
        ({"overdue_ms": 60_000, "problem": "refused"}, "failing", False),
        ({"problem": "retention failed"}, "failing", False),
        ({"overdue_ms": 600_000}, "overdue", False),
        ({"sweep_problem": "a clone"}, "sweep-stopped", False),
        ({"read_problem": "missing", "problem": "refused", "overdue_ms": 1}, "unreadable", False),
    ],
)
def test_a_partition_has_its_gravest_state(fields, state, is_healthy):
    found = status({1: report(**fields)})
    assert (found.partitions[0].state, found.is_healthy) == (state, is_healthy)
    assert bool(list(tier_problems(found))) != is_healthy


def test_a_partition_that_no_leader_reports_makes_the_totals_unknown():
    found = status({1: report(local_bytes=5)}, partitions=3)
    assert topics_table(found.partitions).rows == [("t", 3, "0 B", *["unknown"] * 4)]
    assert [each.name for each in tier_problems(found)] == ["t:1"]


def test_the_bucket_is_usable_only_if_every_broker_says_so():
    for found in (
        status({1: report(), 2: UnavailableError("refused")}),
        status({1: report(), 2: DescribeUploadsResponse(bucket_problem="no keys")}),
        status({1: report()}, marker=""),
        status({}, partitions=0),
    ):
        assert not found.is_healthy
        assert [each.name for each in tier_problems(found)] == ["bucket"]


def test_a_deposed_leader_does_not_hide_its_successors_report():
    found = status({1: report(high_watermark=9, read_problem="missing"), 2: report(high_watermark=5)})
    assert found.partitions[0].state == "unreadable"


@pytest.mark.parametrize("variable", ["STREAMKEEP_TIER", "STREAMKEEP_BROKER_TIER"])
@pytest.mark.parametrize(
    "command",
    [tier.verify, *(it for it in backup.backup.commands.values() if it is not backup.apply_retention)],
    ids=lambda it: it.name,
)
def test_every_command_that_opens_the_bucket_finds_the_same_endpoint(monkeypatch, command, variable):
    monkeypatch.setenv(f"{variable}_OPTIONS", "endpoint=http://127.0.0.1:1")
    monkeypatch.setenv(f"{variable}_CREDENTIALS", "./keys")
    found = command.make_context(command.name, [], resilient_parsing=True).params
    assert (found["tier_options"], found["tier_credentials"]) == ("endpoint=http://127.0.0.1:1", "./keys")
