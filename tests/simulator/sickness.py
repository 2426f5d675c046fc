"""What may go wrong with one machine's disks, or with its network to the other servers, until it is repaired.

Machine N has the hosts coordinator-N and broker-N, and the shards broker-100N and so on.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from functools import partial
from itertools import product

from streamkeep_common.limits import SHARD_ID_STEP
from tests.simulator.network import Fabric
from tests.simulator.network.filters import CALLS, PACKET_BYTES, RECORDS, Filter
from tests.simulator.whole_cluster import SimHost

PROMISED_S = 10.0
"""Service resumes this soon after any of these faults begins."""
LOSS_VERDICT_S = 60.0
"""Except for packet loss. Service is slow under it, and its evidence comes by chance, within this time."""


class Illness:
    """Inflicts faults on the machine `number`. `neighbour` is the other end of faults on one link."""

    def __init__(self, fabric: Fabric, hosts: Iterable[SimHost], number: int, neighbour: int) -> None:
        self.fabric, self._number = fabric, number
        self._hosts = {host: int(host.name.rpartition("-")[2]) % SHARD_ID_STEP for host in hosts}
        self.own = [host.name for host, at in self._hosts.items() if at == number]
        self.others = [host.name for host, at in self._hosts.items() if at != number]
        self.neighbour = [host.name for host, at in self._hosts.items() if at == neighbour]
        self._filters: list[Filter] = []
        self._repairs: list[Callable[[], object]] = []

    def drop(self, sources: Iterable[str], targets: Iterable[str], **conditions: object) -> None:
        self._filters += [
            self.fabric.add_filter(Filter(*pair, **conditions)) for pair in product(sources, targets)
        ]

    def drop_between(self, peers: list[str], **conditions: object) -> None:
        self.drop(self.own, peers, **conditions)
        self.drop(peers, self.own, **conditions)

    def close_ports(
        self, sources: Iterable[str], targets: Iterable[str], *ports: str, **conditions: object
    ) -> None:
        for port in ports:
            self.drop(sources, [each for each in targets if "broker" in each], port=port, **conditions)

    def flap(self, inflict: Callable[[Illness], None], down_s: float, up_s: float) -> None:
        async def keep_flapping() -> None:
            while True:
                inflict(self)
                await asyncio.sleep(down_s)
                self._remove_filters()
                await asyncio.sleep(up_s)

        self._repairs.append(asyncio.ensure_future(keep_flapping()).cancel)

    def slow_disks(self, delay_s: tuple[float, float] | None, *, only: str = "") -> None:
        """Of its hosts that have `only` in their names. With None, they hang."""
        hosts = [host for host, at in self._hosts.items() if at == self._number and only in host.name]
        for workers in [host.machine.workers for host in hosts]:
            self._repairs += [
                workers.resume,
                lambda w=workers, was=workers.delay_s: setattr(w, "delay_s", was),
            ]
            if delay_s is None:
                workers.stall()
            else:
                workers.delay_s = delay_s

    def stutter_disks(self, delay_s: float, slow_s: float, well_s: float) -> None:
        """Of its brokers."""

        async def keep_stuttering(workers) -> None:
            usual_s = workers.delay_s
            while True:
                workers.delay_s = delay_s, delay_s
                await asyncio.sleep(slow_s)
                workers.delay_s = usual_s
                await asyncio.sleep(well_s)

        for host, at in self._hosts.items():
            if at == self._number and "broker" in host.name:
                workers = host.machine.workers
                self._repairs.append(partial(setattr, workers, "delay_s", workers.delay_s))
                self._repairs.append(asyncio.ensure_future(keep_stuttering(workers)).cancel)

    def repair(self) -> None:
        while self._repairs:
            self._repairs.pop()()
        self._remove_filters()

    def _remove_filters(self) -> None:
        while self._filters:
            self.fabric.remove_filter(self._filters.pop())


def _firewall(ill: Illness) -> None:
    ill.close_ports(ill.others, ill.own, CALLS, RECORDS)


def _only_new_connections(ill: Illness) -> None:
    """It does no harm until the connections are replaced."""
    ill.close_ports(ill.others, ill.own, CALLS, RECORDS, opened_after=ill.fabric.time())
    for own, other in product(ill.own, ill.others):
        ill.fabric.break_connections(own, other, port=RECORDS)


SICKNESSES: dict[str, Callable[[Illness], None]] = {
    "firewall": _firewall,
    "firewall outbound": lambda ill: ill.close_ports(ill.own, ill.others, CALLS, RECORDS),
    "firewall for new connections": _only_new_connections,
    "firewall flaps": lambda ill: ill.flap(_firewall, 3.5, 1.0),
    "gRPC port": lambda ill: ill.close_ports(ill.others, ill.own, CALLS),
    "record port": lambda ill: ill.close_ports(ill.others, ill.own, RECORDS),
    "coordinator port": lambda ill: ill.drop(
        ill.others, [each for each in ill.own if "broker" not in each], port=CALLS
    ),
    "connections forgotten": lambda ill: ill.drop_between(ill.others, opened_before=ill.fabric.time()),
    "cut off": lambda ill: ill.drop_between(ill.others),
    "nothing arrives": lambda ill: ill.drop(ill.others, ill.own),
    "one link": lambda ill: ill.drop_between(ill.neighbour),
    "half a link": lambda ill: ill.close_ports(ill.own, ill.neighbour, CALLS, RECORDS),
    "large packets": lambda ill: ill.drop_between(ill.others, over_bytes=PACKET_BYTES),
    "large packets inbound": lambda ill: ill.drop(ill.others, ill.own, over_bytes=PACKET_BYTES),
    "large packets outbound": lambda ill: ill.drop(ill.own, ill.others, over_bytes=PACKET_BYTES),
    "large packets on one link": lambda ill: ill.drop_between(ill.neighbour, over_bytes=PACKET_BYTES),
    "loss": lambda ill: ill.drop_between(ill.others, odds=0.3),
    "slow disk": lambda ill: ill.slow_disks((0.7, 0.8)),
    "crawling disk": lambda ill: ill.slow_disks((2.5, 3.5)),
    "hung disk": lambda ill: ill.slow_disks(None),
}
