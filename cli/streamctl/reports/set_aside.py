"""Reports brokers that are set aside, and the broken links and slow disks for which none is."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from streamctl.reports import health_kinds as kinds
from streamctl.reports.problems import Problem
from streamctl.text import id_list, seconds_text

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, DescribeClusterResponse
    from streamkeep_proto.v1.vitals_pb2 import Doubt

SET_ASIDE = "set aside"
ASK_FENCED_S = 1.5
"""A fenced broker is usually down, so a report does not wait long for it."""


def set_aside_ids(brokers: Iterable[BrokerInfo]) -> set[int]:
    """Return the brokers that are running, but set aside."""
    return {each.broker_id for each in brokers if each.HasField("set_aside") and not each.fenced}


def state_text(broker: BrokerInfo) -> str:
    """Return a broker's state for a table, as in "up, set aside"."""
    state = "fenced" if broker.fenced else "up"
    return f"{state}, {SET_ASIDE}" if broker.HasField("set_aside") else state


def mark_fields(broker: BrokerInfo) -> dict[str, object]:
    from streamkeep_proto.v1.metadata_pb2 import SetAsideCause

    mark = broker.set_aside
    cause = "manual" if mark.manual else SetAsideCause.Name(mark.cause).lower().replace("_", "-")
    return {"id": broker.broker_id, "cause": cause, "reason": mark.reason, "since_ms": mark.since_ms}


def mark_problem(broker: BrokerInfo) -> Problem:
    """Say why a broker is set aside, on which machine, and when it returns."""
    mark, machine = broker.set_aside, broker.address.rpartition(":")[0]
    if mark.manual:
        return kinds.BROKER_SET_ASIDE.of(broker.broker_id, "manual")
    hold = seconds_text(mark.hold_ms / 1_000)
    return kinds.BROKER_SET_ASIDE.of(broker.broker_id, reason=mark.reason, machine=machine, hold=hold)


def mark_text(broker: BrokerInfo) -> str:
    return mark_problem(broker).problem


async def doubt_problems(cluster: Cluster, described: DescribeClusterResponse) -> list[Problem]:
    """Ask the active coordinator for the trouble that has no verdict, and fenced brokers for theirs."""
    from streamkeep import StreamkeepError

    if described.stale:
        return []
    off = kinds.LINK_CHECKS_OFF.of("all")
    try:
        doubts = await cluster.admin.list_doubts()
    except StreamkeepError as error:
        return [kinds.LINKS_UNCHECKED.of_failure("all", error)]
    causes = await asyncio.gather(*(_why_fenced(cluster, each) for each in described.brokers if each.fenced))
    if described.set_aside_disabled:
        return [off, *filter(None, causes), *(each for each in of_doubts(doubts) if each.kind == "broker")]
    return [*filter(None, causes), *of_doubts(doubts)]


async def _why_fenced(cluster: Cluster, broker: BrokerInfo) -> Problem | None:
    """Return a notice if a fenced broker answers, because a restart is then not what it needs."""
    from streamkeep import StreamkeepError
    from streamkeep.errors import AuthenticationFailedError
    from streamkeep_proto.v1.broker_pb2 import STALLED

    name, machine = str(broker.broker_id), broker.address.rpartition(":")[0]
    try:
        async with asyncio.timeout(ASK_FENCED_S):
            dirs = await cluster.admin.describe_log_dirs(broker.broker_id)
    except AuthenticationFailedError as error:
        return kinds.BROKER_CUT_OFF.of(name, "refusing", machine=machine, reason=error.message or error)
    except (StreamkeepError, TimeoutError):
        return None
    if stalled := [each.path for each in dirs if each.state == STALLED]:
        return kinds.DISK_STALLED.of(name, machine=machine, path=stalled[0])
    return kinds.BROKER_CUT_OFF.of(name, machine=machine)


def of_doubts(doubts: Sequence[Doubt]) -> Iterator[Problem]:
    """Yield notices, because a slow disk or a closed port may be deliberate, and partitions show any harm."""
    from streamkeep_proto.v1.vitals_pb2 import ABSENT_BROKER, DOUBTFUL_DISK

    kind_of = {DOUBTFUL_DISK: kinds.DISK_DOUBTFUL, ABSENT_BROKER: kinds.BROKER_ABSENT}
    for each in doubts:
        yield kind_of.get(each.kind, kinds.LINK_DOUBTFUL).of(id_list(each.broker_ids), report=each.text)


class StandIns:
    """Tells whether replicas that are set aside could stand in for the next broker that stops.

    Such a replica never joins the in-sync set unasked. It counts once it has the records that were committed
    when it was first checked.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._admin = cluster.admin
        self._goals: dict[str, int] = {}

    async def review(self, found: list[Problem]) -> list[Problem]:
        """Return the problems, in which a replica that is set aside is worth waiting for if it is behind."""
        spared = [each for each in found if each.health_kind is kinds.REPLICAS_SET_ASIDE]
        if not spared:
            return found
        ready = await self._caught_up({topic for each in spared for topic in each.topics})
        return [
            kinds.UNDER_REPLICATED.of(
                each.name,
                "set-aside",
                topics=each.topics,
                moves=each.value("moves"),
                brokers=each.value("brokers"),
            )
            if each.health_kind is kinds.REPLICAS_SET_ASIDE and each.name not in ready
            else each
            for each in found
        ]

    async def _caught_up(self, topics: set[str]) -> set[str]:
        from streamkeep import TopicPartition

        sizes, ready = await self._admin.replica_sizes(), set()
        for topic in await self._admin.describe_topics(sorted(topics)):
            for each in topic.partitions:
                name = f"{topic.name}:{each.partition}"
                held = sizes.get(TopicPartition(topic.name, each.partition), {})
                if each.leader in held:
                    goal = self._goals.setdefault(name, held[each.leader].high_watermark)
                    outside = set(each.replicas) - {*each.isr, *each.adding_replicas}
                    if all(it in held and held[it].log_end_offset >= goal for it in outside):
                        ready.add(name)
        return ready
