"""Waits for a cluster to become healthy, and shows how far its replicas have caught up."""

from __future__ import annotations

from itertools import groupby, islice
from typing import TYPE_CHECKING

from streamctl.commands.partition.moves import POLL_S
from streamctl.reports.catch_up import MEASURE_S, Awaited, CatchUp
from streamctl.reports.health import check_health
from streamctl.reports.problems import Problem, passing
from streamctl.reports.set_aside import StandIns
from streamctl.ui.progress import show_progress
from streamkeep import StreamkeepError
from streamkeep_common.progress import ProgressDeadline

if TYPE_CHECKING:
    from streamctl.cluster import Cluster

PARTITIONS_NAMED = 3


async def until_healthy(cluster: Cluster, *, timeout_s: float) -> list[Problem]:
    """Poll until only lasting problems remain, for at most `timeout_s` in all, and return the problems."""
    clock = cluster.client.clock
    measure_s = clock.monotonic()
    end_s, catch_up = measure_s + timeout_s, CatchUp(cluster, ProgressDeadline(timeout_s, clock))
    awaited: list[Awaited] = []
    stand_ins = StandIns(cluster)
    with show_progress("catching up") as report:
        while True:
            try:
                if not passing(found := await stand_ins.review(await check_health(cluster))):
                    return found
                if clock.monotonic() > end_s:
                    break
                if clock.monotonic() >= measure_s:
                    await catch_up.measure(awaited := await _out_of_sync(cluster, found))
                    catch_up.report(report)
                    measure_s = clock.monotonic() + MEASURE_S
            except StreamkeepError as error:
                if not error.retriable or clock.monotonic() > end_s:
                    raise
            await clock.sleep(POLL_S)
    for (topic, number), replicas in islice(groupby(awaited, lambda it: it.partition), PARTITIONS_NAMED):
        cluster.warn(f"{topic}:{number} {await catch_up.explain(list(replicas))}.")
    if catch_up.is_gaining:
        cluster.warn("Replicas are still catching up. Wait again, or raise --timeout.")
    return found


async def _out_of_sync(cluster: Cluster, found: list[Problem]) -> list[Awaited]:
    names = sorted({topic for each in passing(found) if each.kind == "partition" for topic in each.topics})
    return [
        Awaited((topic.name, each.partition), broker, each.leader)
        for topic in (await cluster.admin.describe_topics(names) if names else ())
        for each in topic.partitions
        for broker in each.replicas
        if each.leader and broker not in (*each.isr, *each.adding_replicas)
    ]
