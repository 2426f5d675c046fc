"""Follows replicas that are catching up: how much each lacks, whether it advances, and if not, why."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from streamctl.text import counted, size_text
from streamkeep import StreamkeepError, TopicPartition
from streamkeep_common.limits import MIB

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_common.progress import OnProgress, ProgressDeadline
    from streamkeep_proto.v1.broker_pb2 import LogDirReplica

MEASURE_S = 2.0
"""How often the brokers need to be asked how far their replicas have got."""

STEADY_GAINS = 4
"""In how many steps in a row a replica's lag must shrink for that to be more than chance."""

QUIET_S = 5.0
"""A replica that has received nothing for this long is no longer said to be copying."""

BATCH_BYTES = MIB
"""The largest batch by default. After sending one, a leader pauses as long as the move's rate requires."""


class Awaited(NamedTuple):
    """A replica that must get in sync. `leader` is 0 if its partition has none, and `rate_bytes` if no
    move limits its copy.
    """

    partition: tuple[str, int]
    broker: int
    leader: int
    rate_bytes: int = 0


@dataclass(slots=True)
class _Copy:
    """The measurements of one replica. A *step* is one at which its end offset has changed."""

    first_leader_end: int
    end: int
    stepped_s: float
    step_lag: float = math.inf
    steps: int = 0
    gains: int = 0
    lag: int = 0
    left_bytes: int = 0

    def take(self, own: LogDirReplica, leader: LogDirReplica, now_s: float) -> None:
        self.lag = max(leader.log_end_offset - own.log_end_offset, 0)
        self.left_bytes = max(leader.size_bytes - own.size_bytes, 0)
        if own.log_end_offset != self.end:
            self.steps, self.gains = self.steps + 1, self.gains + 1 if self.lag < self.step_lag else 0
            self.end, self.step_lag, self.stepped_s = own.log_end_offset, self.lag, now_s

    def state(self, leader: int, now_s: float) -> str:
        if not self.lag:
            return "has the records, but has not flushed them or been admitted to the in-sync set"
        if now_s - self.stepped_s > QUIET_S:
            return f"is up, but receives nothing from broker {leader} (disconnected or throttled)"
        if not self.steps:
            return "is up"
        return "is copying" if self.gains else "is copying no faster than records are written"


class CatchUp:
    """Renews `deadline` while any awaited replica advances.

    A replica advances while it copies the records that it lacked at first, or gains on its leader. Merely
    following new writes is not enough, because that could go on forever.
    """

    def __init__(self, cluster: Cluster, deadline: ProgressDeadline) -> None:
        self._admin = cluster.admin
        self._now_s = cluster.client.clock.monotonic
        self._deadline = deadline
        self._copies: dict[Awaited, _Copy] = {}
        self._sizes: Mapping[TopicPartition, Mapping[int, LogDirReplica]] = {}
        self._most_left_bytes = 0

    @property
    def is_gaining(self) -> bool:
        """Whether a replica has recently gained on its leader."""
        return any(it.gains and self._now_s() - it.stepped_s <= QUIET_S for it in self._copies.values())

    async def measure(self, awaited: Iterable[Awaited]) -> None:
        """Ask the brokers how far these replicas have got, and forget all others."""
        led = dict.fromkeys(each for each in awaited if each.leader)
        brokers = {broker for each in led for broker in (each.broker, each.leader)}
        self._sizes = await self._admin.replica_sizes(brokers) if brokers else {}
        self._copies = {each: copy for each, copy in self._copies.items() if each in led}
        for each in led:
            held = self._sizes.get(TopicPartition(*each.partition), {})
            if each.broker in held and each.leader in held:
                self._take(each, held[each.broker], held[each.leader])

    def _take(self, awaited: Awaited, own: LogDirReplica, leader: LogDirReplica) -> None:
        copy = self._copies.setdefault(
            awaited, _Copy(leader.log_end_offset, own.log_end_offset, self._now_s())
        )
        copy.take(own, leader, self._now_s())
        self._deadline.observe((awaited, "end"), min(copy.end, copy.first_leader_end))
        self._deadline.observe((awaited, "lag"), -copy.lag)
        paid_bytes = (self._now_s() - copy.stepped_s) * awaited.rate_bytes
        if (
            awaited.rate_bytes
            and copy.end < copy.first_leader_end
            and paid_bytes < min(own.size_bytes, BATCH_BYTES)
        ):
            self._deadline.advance()
        if copy.gains >= STEADY_GAINS:  # After a burst of writes, the lag is far from its lowest.
            self._deadline.observe((awaited, "gain"), copy.stepped_s)

    def report(self, on_progress: OnProgress, planned: Mapping[tuple[str, int], int] | None = None) -> None:
        """Report the bytes copied. `planned` estimates those of partitions that have not been measured."""
        measured: Counter[tuple[str, int]] = Counter()
        for each, copy in self._copies.items():
            measured[each.partition] += copy.left_bytes
        left_bytes = sum({**(planned or {}), **measured}.values())
        self._most_left_bytes = max(self._most_left_bytes, left_bytes)
        if self._most_left_bytes:
            on_progress(self._most_left_bytes - left_bytes, self._most_left_bytes)

    async def explain(self, awaited: Sequence[Awaited]) -> str:
        """Say what the first replica's partition waits for: whether each broker is down, disconnected or
        behind, and by how much. The text continues a sentence that starts with the partition's name.
        """
        clauses = [await self._clause(each) for each in awaited if each.partition == awaited[0].partition]
        return f"is waiting for {'; and for '.join(clauses)}"

    async def _clause(self, awaited: Awaited) -> str:
        copy = self._copies.get(awaited)
        text = f"broker {awaited.broker}, which {await self._state(awaited, copy)}"
        if copy is None:
            return text
        return (
            f"{text}, and was last seen {counted(copy.lag, 'offset')} ({size_text(copy.left_bytes)}) behind, "
            f"at offset {copy.end} of {copy.end + copy.lag}"
        )

    async def _state(self, awaited: Awaited, copy: _Copy | None) -> str:
        try:
            brokers = (await self._admin.describe_cluster()).brokers
        except StreamkeepError as error:
            return f"could not be checked ({error.message})"
        held = self._sizes.get(TopicPartition(*awaited.partition), {})
        if not any(each.broker_id == awaited.broker and not each.fenced for each in brokers):
            return "is disconnected from the coordinators" if awaited.broker in held else "is down"
        if awaited.broker not in held:
            return "is registered, but does not respond or has not opened the replica"
        if awaited.leader not in held or copy is None:
            return f"is up, but the leader, broker {awaited.leader}, does not respond"
        state = copy.state(awaited.leader, self._now_s())
        reason = next(each.set_aside.reason for each in brokers if each.broker_id == awaited.broker)
        return f"is set aside ({reason}) and {state}" if reason else state
