"""Health names who fills a limit on connections, and the topics that fill a disk."""

from streamctl.reports.health import ClusterState, problems
from streamctl.reports.problems import notices, problems_table
from streamctl.reports.unseen import of_connections
from streamkeep.errors import UnavailableError
from streamkeep_proto.v1.broker_pb2 import LogDir, LogDirState
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse
from streamkeep_proto.v1.settings_pb2 import DescribedSetting


def disk_notices(sizes, state=LogDirState.ONLINE, **space):
    replicas = [{"topic": topic, "size_bytes": size} for topic, size in sizes]
    dirs = {1: [LogDir(path="/d", state=state, replicas=replicas, **space)], 2: UnavailableError("gone")}
    return [each.problem for each in notices(problems(ClusterState(DescribeQuorumResponse(), [], [], dirs)))]


def test_a_low_disk_names_its_five_largest_topics_with_all_their_partitions():
    sizes = [("one", 50), ("two", 30), ("two", 30), *((f"small{n}", 9 - n) for n in range(6))]
    assert disk_notices(sizes, total_bytes=1_000, free_bytes=400, min_free_bytes=300) == []
    (text,) = disk_notices(sizes, total_bytes=1_000, free_bytes=399, min_free_bytes=300)
    assert [word for word in text.split() if word[:3] in ("one", "two", "sma")] == [
        "two", "one", "small0", "small1", "small2"
    ]  # fmt: skip


def test_a_full_disk_names_its_topics_whatever_its_file_system_reports():
    (text,) = disk_notices([("big", 5)], LogDirState.READ_ONLY, total_bytes=1_000, free_bytes=900)
    assert "big" in text


def test_a_shortage_of_connections_is_a_notice():
    short = DescribedSetting(name="listen", shortage="User:ads holds 9")
    servers = {1: {"id": DescribedSetting()}, 2: {"listen": short}, 3: UnavailableError("gone")}
    found = list(of_connections("broker", servers))
    assert notices(found) == found and problems_table(found).rows == [("broker", "2", "User:ads holds 9")]
