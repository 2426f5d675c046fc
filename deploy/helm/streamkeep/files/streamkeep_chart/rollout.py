"""Refuses an upgrade that would restart the servers of a degraded cluster.

Kubernetes rolls a StatefulSet with parallel pods without looking at those that it has not reached yet, and
ignores disruption budgets while it does. With coordinator 1 down, it would stop coordinator 3 and lose the
quorum.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from streamctl.reports.topics import shortfall_of
from streamkeep import StreamkeepError
from streamkeep_chart.connection import connect
from streamkeep_chart.guards import earlier_plan
from streamkeep_chart.kubernetes import Namespace, Resource
from streamkeep_chart.plan import JobError, Plan
from streamkeep_common.findings import listed
from streamkeep_proto.v1.raft_pb2 import MEMBER_ACTIVE, MEMBER_FOLLOWING

PATIENCE_S = 60.0
"""A server that has just restarted gets this long to catch up."""
RETRY_S = 2


async def check_rollout(
    plan: Plan, namespace: Namespace, environment: Mapping[str, str], *, patience_s: float = PATIENCE_S
) -> None:
    """Raise JobError if these values restart servers, and the cluster cannot spare one.

    Other values always pass, so that access can be revoked and brokers added during an outage.
    """
    earlier = earlier_plan(plan, namespace)
    if not earlier or earlier.get("server_pods") == plan.server_pods:
        return
    loop = asyncio.get_running_loop()
    deadline = loop.time() + patience_s
    while faults := await _faults(plan, earlier, namespace, environment):
        if loop.time() >= deadline:
            raise JobError(
                f"these values restart the servers, and the cluster is degraded: {'; '.join(faults)}. "
                "Stopping another server could halt it, so repair it first. If this upgrade is the repair, "
                "pass --set allowDegraded=true this once"
            )
        await asyncio.sleep(RETRY_S)


async def _faults(
    plan: Plan, earlier: Mapping[str, Any], namespace: Namespace, environment: Mapping[str, str]
) -> list[str]:
    servers = {
        f"{plan.name}-{role}-{number}"
        for role in ("coordinator", "broker")
        for number in range(1, earlier[f"{role}s"] + 1)
    }
    ready = {each["metadata"]["name"] for each in namespace.find("pods", plan.labels) if _is_ready(each)}
    if not servers & ready:
        return []  # Nothing runs that could be stopped, as after a failed installation.
    if unready := servers - ready:
        return [f"these pods are not ready: {listed(unready)}"]
    if earlier["trust"] != plan.trust:
        return []  # This job's certificate is for the new CA, and such an upgrade is known to be an outage.
    # A pod stays ready if its server has lost a disk, or the link to the others.
    try:
        return await _replication_faults(environment)
    except StreamkeepError as error:
        return [f"it cannot say whether its replicas are in sync ({error})"]


def _is_ready(pod: Resource) -> bool:
    conditions = {each["type"]: each["status"] for each in pod.get("status", {}).get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


async def _replication_faults(environment: Mapping[str, str]) -> list[str]:
    async with connect(environment) as admin:
        quorum, topics = await admin.describe_quorum(), await admin.describe_topics()
    faults = [
        f"coordinator {each.coordinator_id} does not follow the quorum"
        for each in quorum.members
        if each.voter and each.state not in (MEMBER_ACTIVE, MEMBER_FOLLOWING)
    ]
    if short := {it.name for it in topics if any(shortfall_of(each, 1) for each in it.partitions)}:
        faults.append(f"replicas of {listed(short)} are not in sync")
    return faults
