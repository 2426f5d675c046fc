"""The console reads with its own credentials, but names a topic only to those who may describe it."""

import pytest

from streamctl.console.listing import NOT_KNOWN
from streamctl.console.snapshot import Reading, Scope, Summarizer
from streamctl.console.summaries import findings, lag_cell, progress_cell, progress_sentence
from streamctl.reports.groups import GroupView, PartitionLag
from streamctl.reports.health import ClusterState
from streamkeep_common.mirroring import RESTORE_LINK_PREFIX
from streamkeep_proto.v1.broker_pb2 import ONLINE, LogDir, LogDirReplica
from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, PartitionInfo, TopicInfo
from streamkeep_proto.v1.groups_pb2 import GroupInfo
from streamkeep_proto.v1.metadata_pb2 import HOLD_RECOVERY, TOPIC_MIRROR
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse


def of_log(**fields):
    replicas = [LogDirReplica(topic="secret", **fields)]
    return ClusterState(DescribeQuorumResponse(), [], [], {1: [LogDir(state=ONLINE, replicas=replicas)]})


def of_topic(brokers=(), **fields):
    topic = TopicInfo(name="secret", settings=[{"name": "min_insync_replicas", "value": "1"}], **fields)
    return ClusterState(DescribeQuorumResponse(), brokers, [topic], {})


RESTORE = f"{RESTORE_LINK_PREFIX}2024-04-01T120000Z-0123456789abcdef"
STATES = {
    "damaged": of_log(damage="/d/secret-0 has a wrong checksum"),
    "corrupt": of_log(is_corrupt=True),
    "unreadable": of_log(has_unreadable_records=True),
    "not compacted": of_log(compaction_backlog_bytes=1 << 30),
    "being restored": of_topic(mirror={"state": TOPIC_MIRROR, "link": RESTORE}),
    "held": of_topic(deletion_hold={"cause": HOLD_RECOVERY}),
    "on one machine": of_topic(
        [BrokerInfo(broker_id=each, rack="a", address=f"host:{each}") for each in (1, 1001)],
        partitions=[PartitionInfo(leader=1, replicas=[1, 1001], isr=[1, 1001])],
    ),
}


def shown(state, *topics):
    snapshot = Summarizer().add(Reading(0, state, {}))
    return findings(snapshot.within(Scope({"orders", *topics}, cluster=True)))


@pytest.mark.parametrize("state", STATES.values(), ids=STATES)
def test_a_finding_names_a_topic_only_to_those_who_may_describe_it(state):
    assert "secret" in str(shown(state, "secret"))
    assert "secret" not in str(shown(state))


def test_damage_to_a_hidden_topic_is_still_a_problem():
    (finding,) = shown(STATES["damaged"])
    assert finding.tone == "bad"


def test_hidden_partitions_without_a_leader_are_counted():
    (finding,) = shown(of_topic(partitions=[PartitionInfo(partition=each, replicas=[1]) for each in (0, 1)]))
    assert finding.tone == "bad"
    assert "no leader in 2 partitions of topics that you may not describe" in finding.text


@pytest.mark.parametrize(("topics", "lag"), [({"orders", "secret"}, 782), ({"orders"}, 5), (set(), 0)])
def test_a_groups_lag_and_progress_tell_nothing_of_hidden_topics(topics, lag):
    lags = [PartitionLag("orders", 0, None, 0, 0, 5), PartitionLag("secret", 0, None, 0, 0, 777)]
    summarizer = Summarizer()
    for time_s in (0, 10):
        groups = [GroupView(GroupInfo(group="g", members=[{}]), lags)]
        snapshot = summarizer.add(Reading(time_s, of_log(), {}, groups, {"g": "has not committed"}))
    group, is_whole = snapshot.within(Scope(topics, {"g"})).groups["g"], "secret" in topics
    assert (group.lag, set(group.topics)) == (lag, topics)
    assert (group.rates is not None) == is_whole
    assert (lag_cell(group, summarizer.history).trend is not None) == is_whole
    assert group.is_falling_behind == is_whole
    assert (progress_cell(group) is not NOT_KNOWN) == is_whole
    assert ("hidden from you" not in progress_sentence(group)) == is_whole
