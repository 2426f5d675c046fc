"""How `cluster grow` tells from the servers' settings which machines they run on."""

import pytest

from streamctl.commands.grow.planner import joining_coordinators
from streamctl.commands.grow.servers import Servers
from streamctl.commands.grow.survival import weaknesses
from streamctl.commands.grow.updates import of_racks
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


@pytest.mark.parametrize(
    ("racks", "is_named"),
    [
        ({1: "", 2: "", 3: ""}, False),
        ({1: "", 2: "", 3: "", 4: ""}, True),
        ({1: "a", 2: "b", 3: "c", 4: "d"}, True),
        ({1: "a", 2: "a", 3: "a", 4: "a"}, True),
        ({1: "a", 2: "b", 3: "c", 4: "c"}, False),
        ({1: "a", 2: "a", 3: "a", 1003: "a"}, False),
    ],
    ids=str,
)
def test_brokers_of_one_machine_are_named_if_new_topics_could_get_a_replica_on_both(racks, is_named):
    brokers = [{"broker_id": it, "rack": racks[it], "address": f"m{min(it, 3)}:{it}"} for it in racks]
    servers = Servers(DescribeClusterResponse(brokers=brokers), DescribeQuorumResponse(), {}, {})
    assert ["brokers 3, 4 on m3" in each.text for each in of_racks(servers)] == [True] * is_named
