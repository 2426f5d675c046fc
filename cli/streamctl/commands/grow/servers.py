"""A cluster's servers with their settings, and their machines. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from streamctl.commands.dev.addresses import is_loopback
from streamkeep_common.balance import siblings
from streamkeep_common.settings.listeners import is_wildcard
from streamkeep_common.settings.types import MemberList
from streamkeep_proto.v1.coordinator_pb2 import DescribeClusterResponse
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse

Values = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Servers:
    """The brokers and coordinators, and the settings of those that have responded."""

    cluster: DescribeClusterResponse
    quorum: DescribeQuorumResponse
    broker_settings: Mapping[int, Values]
    coordinator_settings: Mapping[int, Values]

    def broker_machines(self) -> dict[int, str]:
        """Return the name of each broker's machine. Shards have that of the first one."""
        brokers, shards = self.cluster.brokers, siblings(self.cluster.brokers)
        addresses = {
            each.broker_id: advertised(self.broker_settings.get(each.broker_id, {})) or each.address
            for each in brokers
        }
        return {each: machine_of(addresses[min({each, *shards.get(each, ())})]) for each in addresses}

    def member_addresses(self) -> dict[int, str]:
        """Return where servers reach each coordinator. Other listeners have other addresses."""
        return {
            each.coordinator_id: self._own_address(each.coordinator_id) or each.address
            for each in self.quorum.members
        }

    def _own_address(self, number: int) -> str:
        """Return the address that a coordinator gives the others, or "" if its settings leave that open."""
        settings = self.coordinator_settings.get(number, {})
        named = dict(MemberList().parse(text)) if (text := settings.get("initial_members")) else {}
        return settings.get("advertised") or named.get(number) or advertised(settings)


def advertised(settings: Values, prefix: str = "") -> str:
    """Return the address of the listener whose settings have this prefix, or "" if they do not give it."""
    address = settings.get(f"{prefix}advertised") or settings.get(f"{prefix}listen", "")
    return "" if address.endswith(":0") or is_wildcard(address) else address


def machine_of(address: str) -> str:
    """Name a server's machine by its host. On loopback, where growing is rehearsed, each port is one."""
    host = address.rpartition(":")[0].strip("[]").lower()
    return address if is_loopback(host) else host
