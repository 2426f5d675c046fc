"""Plans a cluster's growth: which coordinators join, and where the new replicas go.

The plan follows from the cluster's state alone, so a repeated command plans what is left. This module
performs no I/O.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import NamedTuple

from streamctl.commands.grow.servers import Servers, machine_of
from streamctl.commands.rebalance.layout import Partition
from streamctl.commands.rebalance.planner import Move, plan
from streamctl.errors import CommandError, ExitCode
from streamctl.reports.set_aside import set_aside_ids
from streamctl.text import brokers_text, counted
from streamkeep_common.balance import Broker, Racks, Replicas
from streamkeep_proto.v1.raft_pb2 import MEMBER_UNREACHABLE

REPLICAS = 3
"""The replicas of each partition, and so the machines, with which min ISR 2 survives the loss of one."""


class _Placed(NamedTuple):
    """A broker whose machine is its rack, unless it has one."""

    broker_id: int
    rack: str
    draining: bool
    fenced: bool
    boot_id: str


def check_brokers(servers: Servers) -> None:
    """Raise CommandError unless all brokers that are not drained can take replicas, on enough machines."""
    brokers, machines = [it for it in servers.cluster.brokers if not it.draining], servers.broker_machines()
    if down := [it.broker_id for it in brokers if it.fenced or it.broker_id not in servers.broker_settings]:
        raise CommandError(
            f"growing needs every broker, but there is no response from {brokers_text(down)}; start it, or "
            "run `streamctl broker decommission` if it is gone for good",
            ExitCode.UNAVAILABLE,
        )
    if aside := sorted(set_aside_ids(brokers)):
        raise CommandError(
            f"growing needs every broker, but the cluster has set aside {brokers_text(aside)}; "
            "`streamctl cluster health` says why",
            ExitCode.UNAVAILABLE,
        )
    if len(names := sorted({machines[each.broker_id] for each in brokers})) < REPLICAS:
        raise CommandError(
            f"growing needs brokers on {REPLICAS} machines, but they run on {len(names)} "
            f"({', '.join(names) or 'none'}); start the new machines' brokers first"
        )


def joining_coordinators(servers: Servers, named: Mapping[int, str]) -> dict[int, str]:
    """Return those of the `named` coordinators that are not members yet.

    Raises CommandError if one conflicts with a member, or if the quorum would still depend on one machine.
    """
    members = servers.member_addresses()
    for number, address in named.items():
        if members.setdefault(number, address) != address:
            raise CommandError(
                f"coordinator {number} is already a member at {members[number]}, not {address}"
            )
        if list(members.values()).count(address) > 1:
            raise CommandError(f"two coordinators cannot both have the address {address}")
    for each in servers.quorum.members:
        if each.voter and each.state == MEMBER_UNREACHABLE:
            raise CommandError(
                f"coordinator {each.coordinator_id} at {each.address} does not respond; start it, or run "
                "`streamctl quorum remove` if it is gone for good",
                ExitCode.UNAVAILABLE,
            )
    ((machine, most),) = Counter(map(machine_of, members.values())).most_common(1)
    if 2 * most >= len(members):
        raise CommandError(
            f"a quorum of {counted(len(members), 'coordinator')} would not survive the loss of {machine}; "
            f"it needs {REPLICAS} machines, so start the new coordinators and name them as ID@HOST:PORT"
        )
    return {number: named[number] for number in sorted(named.keys() - servers.member_addresses().keys())}


def is_left_out(topic: str, patterns: Sequence[str], *, is_internal: bool) -> bool:
    """Return whether the user has excluded a topic. The coordinator grows internal topics in any case."""
    return not is_internal and any(fnmatchcase(topic, each) for each in patterns)


def plan_growth(
    brokers: Iterable[Broker],
    partitions: Iterable[Partition],
    *,
    machines: Mapping[int, str],
    left_out: Sequence[str] = (),
) -> list[Move]:
    """Return the moves that give each partition replicas on three machines, and balance the cluster.

    The new replicas are balanced before they exist, so a partition needs only one move.
    """
    placed = [
        _Placed(
            each.broker_id, each.rack or machines[each.broker_id], each.draining, each.fenced, each.boot_id
        )
        for each in brokers
        if each.broker_id in machines
    ]
    chosen = sorted(
        it for it in partitions if not is_left_out(it.topic, left_out, is_internal=it.is_internal)
    )
    racks, counts = Racks(placed), Counter(broker for each in chosen for broker in each.replicas)
    widened = []
    for each in chosen:
        counts.subtract(each.replicas)
        widened.append(each._replace(replicas=_widened(each.replicas, racks, machines, counts)))
        counts.update(widened[-1].replicas)
    # A rebalance keeps racks and shards apart, but not other brokers that share a machine within a rack.
    balanced = {
        each.key: each.target
        for each in plan(placed, widened)
        if len(set(map(machines.get, each.target))) >= REPLICAS
    }
    moves = (Move(old, balanced.get(old[:2], new.replicas)) for old, new in zip(chosen, widened, strict=True))
    return [each for each in moves if each.target != each.partition.replicas]


def _widened(replicas: Replicas, racks: Racks, machines: Mapping[int, str], counts: Counter[int]) -> Replicas:
    """Choose at least REPLICAS brokers: first for distinct machines, then present ones, then for racks."""
    chosen: list[int] = []

    def cost(broker: int) -> tuple[int, ...]:
        return (
            sum(machines[each] == machines[broker] for each in chosen),
            place(broker),
            racks.of(chosen).count(*racks.of([broker])),
            counts[broker],
        )

    def place(broker: int) -> int:
        return replicas.index(broker) if broker in replicas else len(replicas)

    wanted = max(REPLICAS, len(replicas))
    if wanted > len(racks.members):
        return replicas
    while len(chosen) < wanted:
        chosen.append(min((each for each in racks.members if each not in chosen), key=cost))
    return tuple(sorted(chosen, key=place))
