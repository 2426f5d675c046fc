"""The program of `helm test`: the cluster is healthy, and has what the values list."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from streamkeep_chart.connection import connect
from streamkeep_chart.plan import JobError, Plan
from streamkeep_chart.provision import RETRY_S, streamctl

ATTEMPTS = 20
"""Directly after an installation, the job that provisions may still be running."""


async def verify(plan: Plan, environment: Mapping[str, str], *, attempts: int = ATTEMPTS) -> None:
    """Raises JobError. Health alone says nothing of a server that has never started."""
    if not await streamctl(["cluster", "health", "--wait", "--timeout=60"], environment):
        raise JobError("the cluster is not healthy; the reason is above")
    while missing := await _missing(plan, environment):
        attempts -= 1
        if not attempts:
            raise JobError(
                f"the cluster lacks {', '.join(missing)}. See the pods, and the log of the job "
                f"{plan.name}-provision-*"
            )
        await asyncio.sleep(RETRY_S)


async def _missing(plan: Plan, environment: Mapping[str, str]) -> list[str]:
    async with connect(environment) as admin:
        cluster = await admin.describe_cluster()
        topics = {each.name for each in await admin.list_topics()}
        users = await admin.list_users() if plan.all_users else []
    coordinators = {each.coordinator_id for each in cluster.coordinators}
    brokers = {each.broker_id for each in cluster.brokers}
    return [
        *(f"coordinator {each}" for each in range(1, plan.coordinators + 1) if each not in coordinators),
        *(f"broker {each}" for each in range(1, plan.brokers + 1) if each not in brokers),
        *(f"a rack for broker {it.broker_id}" for it in cluster.brokers if plan.has_racks and not it.rack),
        *(f"topic {name}" for name in plan.topics if name not in topics),
        *(f"user {each.name}" for each in plan.all_users if each.name not in users),
    ]
