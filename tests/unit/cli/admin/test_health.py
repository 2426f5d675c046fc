"""What ails a cluster, and the exit codes that say so."""

from __future__ import annotations

from streamctl.reports.group_diagnosis import causes
from streamctl.reports.group_health import NEVER_COMMITTED, STUCK_MS, Lag, falling_behind, obstacle_of
from streamctl.reports.groups import GroupView, PartitionLag
from streamctl.reports.health import ClusterState, problems
from streamctl.reports.problems import Problem, faults, notices, passing, problems_table
from streamctl.reports.unseen import of_counts, of_files
from streamkeep import CommittedOffset
from streamkeep.errors import UnavailableError
from streamkeep_proto.v1 import raft_pb2
from streamkeep_proto.v1.broker_pb2 import BrokerLoad, LogDir, LogDirState
from streamkeep_proto.v1.coordinator_pb2 import (
    BrokerInfo,
    DescribeClusterResponse,
    PartitionInfo,
    TopicInfo,
    TopicSetting,
)
from streamkeep_proto.v1.groups_pb2 import GROUP_STABLE, GroupInfo, MemberInfo
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse, MemberStatus
from streamkeep_proto.v1.settings_pb2 import DescribedSetting

WELL = PartitionInfo(partition=0, leader=1, replicas=[1, 2], isr=[1, 2])


def topic(*partitions: PartitionInfo) -> TopicInfo:
    setting = TopicSetting(name="min_insync_replicas", value="2")
    return TopicInfo(name="t", settings=[setting], partitions=partitions)


def found(
    *partitions: PartitionInfo,
    members: tuple[MemberStatus, ...] = (),
    stale: bool = False,
    broker: BrokerInfo | None = None,
    dirs: list[LogDir] | UnavailableError | None = None,
) -> list[Problem]:
    quorum = DescribeQuorumResponse(cluster_id="c", stale=stale, members=members)
    brokers = [broker or BrokerInfo(broker_id=1)]
    return problems(ClusterState(quorum, brokers, [topic(*partitions)], {1: dirs or []}))


def rows(listed):
    return problems_table(listed).rows


def test_nothing_ails_a_cluster_that_is_well_or_only_moves() -> None:
    moving = PartitionInfo(leader=1, replicas=[1, 2, 3], isr=[1, 2], adding_replicas=[3])
    online = LogDir(path="/d", state=LogDirState.ONLINE)
    assert found(WELL, moving, dirs=[online]) == []


def test_an_overloaded_broker_is_a_problem() -> None:
    loads = {1: BrokerLoad(event_loop_lag_ms=3), 2: BrokerLoad(overloaded=True, event_loop_lag_ms=140)}
    assert rows(problems(ClusterState(DescribeQuorumResponse(), [], [], {}, loads))) == [
        ("broker", "2", "overloaded: it is slowing producers down, and its event loop is 140 ms late")
    ]


def test_everything_that_ails_it_is_named() -> None:
    dead = MemberStatus(coordinator_id=3, state=raft_pb2.MEMBER_UNREACHABLE, trouble="no answer for 3 s")
    assert rows(found(members=(dead,), stale=True)) == [
        ("quorum", "c", "no quorum: metadata cannot change"),
        ("coordinator", "3", "unreachable: no answer for 3 s"),
    ]
    assert [each.kind for each in found(broker=BrokerInfo(broker_id=1, fenced=True))] == ["broker"]
    full = LogDir(path="/d", state=LogDirState.READ_ONLY, reason="full")
    assert rows(found(dirs=[full])) == [("log-dir", "1:/d", "read-only: full")]
    full.state = LogDirState.OFFLINE
    assert "restart the broker" in rows(found(dirs=[full]))[0][2]  # It never comes back by itself.
    assert rows(found(dirs=UnavailableError("gone"))) == [("broker", "1", "does not respond: gone")]
    alone = PartitionInfo(partition=4, leader=1, replicas=[1, 2], isr=[1])
    assert rows(found(alone)) == [("partition", "t:4", "under min ISR")]
    assert found(PartitionInfo(partition=5, replicas=[1, 2]))[0].problem.startswith("no leader")


def test_a_stuck_group_is_a_problem_only_if_it_has_commits_and_its_lag_grows():
    def judged(obstacle, growth):
        before, after = ({"g": Lag(5 + more, is_behind=True, obstacle=obstacle)} for more in (0, growth))
        listed = list(falling_behind(before, after))
        return len(faults(listed)), len(passing(listed)), len(notices(listed))

    assert judged(NEVER_COMMITTED, 0) == judged(NEVER_COMMITTED, 9) == judged("is busy", 0) == (0, 0, 1)
    assert judged("is busy", 9) == judged("", 9) == (1, 1, 0)


def test_a_kafka_client_that_has_stopped_committing_is_stuck_and_is_named():
    member = MemberInfo(
        member_id="m", session_timeout_ms=45_000, assigned=[{"topic": "t", "partitions": [0]}]
    )
    info = GroupInfo(group="g", state=GROUP_STABLE, classic={}, members=[member])
    commits = {("t", 0): CommittedOffset(5, commit_time_ms=1)}
    view = GroupView(info, [PartitionLag("t", 0, "m", 5, 0, 9, commit_time_ms=1)])
    assert (obstacle_of(info, commits, STUCK_MS), causes(view, STUCK_MS)) == ("", [])
    assert obstacle_of(info, commits, STUCK_MS + 1).startswith("has committed nothing for")
    assert "with records left in t:0" in causes(view, STUCK_MS + 1)[0].problem
    assert obstacle_of(GroupInfo(group="connect.lake"), {}, STUCK_MS) == "", "a sink reports its own stalls"


def test_a_cluster_without_brokers_is_unhealthy_until_one_starts():
    (problem,) = passing(list(of_counts(DescribeClusterResponse(), [])))
    assert "has no brokers" in problem.problem


def test_partitions_that_the_user_may_not_describe_are_counted():
    def judged(partitions, offline):
        counts = DescribeClusterResponse(brokers=[{}], partitions=partitions, offline_partitions=offline)
        listed = list(of_counts(counts, [topic(WELL, PartitionInfo())]))
        return len(faults(listed)), len(notices(listed))

    assert [judged(2, 1), judged(5, 1), judged(5, 2)] == [(0, 0), (0, 1), (1, 1)]


def test_rejected_or_unchecked_tls_files_are_notices():
    rejected = DescribedSetting(name="tls_certificate_file", problem="it has expired")
    servers = {1: {"id": DescribedSetting()}, 2: {rejected.name: rejected}, 3: UnavailableError("gone")}
    listed = list(of_files("broker", servers))
    assert [each.name for each in notices(listed)] == ["2", "3"] and "it has expired" in listed[0].problem
