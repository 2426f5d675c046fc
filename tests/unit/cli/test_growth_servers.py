"""`cluster grow` knows a coordinator by the address at which the other servers reach it."""

import pytest

from streamctl.commands.grow.planner import joining_coordinators
from streamctl.commands.grow.servers import Servers
from streamctl.commands.grow.survival import weaknesses
from streamkeep_proto.v1.coordinator_pb2 import DescribeClusterResponse
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse

MEMBERS = {1: "m1:7101", 2: "m2:7101", 3: "m3:7101"}


@pytest.mark.parametrize(
    ("reported", "settings"),
    [
        ("m{}:7101", {"listen": "0.0.0.0:7101"}),
        ("m{}:7101", {"listen": "[::]:7101"}),
        ("m{}:7101", {"listen": "10.0.0.{}:7101", "initial_members": "{}@m{}:7101"}),
        ("outside:3010{}", {"listen": "m{}:7101"}),
        ("outside:3010{}", {"listen": "0.0.0.0:7101", "advertised": "m{}:7101"}),
        ("outside:3010{}", {"listen": "0.0.0.0:7101", "initial_members": "{}@m{}:7101"}),
    ],
    ids=str,
)
def test_three_machines_count_as_three_however_their_coordinators_listen(reported, settings):
    members = [{"coordinator_id": it, "address": reported.format(it), "voter": True} for it in MEMBERS]
    values = {it: {name: text.format(it, it) for name, text in settings.items()} for it in MEMBERS}
    servers = Servers(DescribeClusterResponse(), DescribeQuorumResponse(members=members), {}, values)
    assert servers.member_addresses() == MEMBERS
    assert joining_coordinators(servers, MEMBERS) == {}
    assert list(weaknesses(servers, [], [])) == []
