"""Refuses a change to a release that would lose data or lock clients out. Each check raises JobError."""

from __future__ import annotations

from collections.abc import Mapping

from streamkeep import Admin, StreamkeepError
from streamkeep_chart.certificates import missing_names
from streamkeep_chart.connection import connect
from streamkeep_chart.kubernetes import Namespace, secret_files
from streamkeep_chart.plan import JobError, Plan

TRUST = "streamkeep/trust"


def check_prefix(plan: Plan, namespace: Namespace) -> None:
    """The release keeps its names. Under others it would be a new cluster, with new volumes and a new CA."""
    for service in namespace.find("services", plan.labels):
        name = service["metadata"]["name"]
        if TRUST in service["metadata"].get("annotations", {}) and name != plan.name:
            raise JobError(
                f"these values would replace the cluster {name} with an empty one named {plan.name}. "
                f"Set fullnameOverride={name}"
            )


def check_trust(plan: Plan, namespace: Namespace) -> None:
    """The CA stays the same. It would not after an upgrade that leaves out the values file, for example."""
    service = namespace.get("services", plan.name)
    before = service["metadata"].get("annotations", {}).get(TRUST) if service else None
    if before not in (None, plan.trust) and not plan.allow_new_ca:
        raise JobError(
            f"these values change the source of certificates from {before} to {plan.trust}, which locks out "
            "the current clients. If you intend that, set certificates.allowNewCa=true for this upgrade"
        )


def check_host_names(plan: Plan, namespace: Namespace) -> None:
    """The user's own certificates name every server. A secret that is missing may come with the release."""
    wanted = [(each.secret, each.required) for each in plan.certificates if plan.trust == "existing"]
    if plan.outside_secret:
        wanted.append((plan.outside_secret, plan.outside_names))
    for secret, names in wanted:
        files = secret_files(namespace.get("secrets", secret))
        if not files.get("tls.crt"):
            print(f"The secret {secret} has no certificate yet. The pods that need it will wait for it.")
        elif missing := missing_names(files, names):
            raise JobError(
                f"clients would reject the certificate in the secret {secret}: add {', '.join(missing)} to it"
            )


async def check_removals(plan: Plan, namespace: Namespace, environment: Mapping[str, str]) -> None:
    """No server goes that the cluster needs.

    The cluster is asked only if a count is lowered, so that an upgrade can repair one that is down.
    """
    beyond = (f"coordinator-{plan.coordinators + 1}", f"broker-{plan.brokers + 1}")
    if not any(namespace.get("services", f"{plan.name}-{each}") for each in beyond):
        return
    try:
        async with connect(environment) as admin:
            # Drained first, a broker cannot get a new replica between the check and its removal.
            for broker_id in await _removable_brokers(plan, admin):
                await admin.drain_broker(broker_id)
            await _removable_brokers(plan, admin)
    except StreamkeepError as error:
        raise JobError(
            f"these values remove servers, and the cluster cannot say if it needs them: {error}"
        ) from None


async def _removable_brokers(plan: Plan, admin: Admin) -> list[int]:
    cluster = await admin.describe_cluster()
    if cluster.stale:
        raise JobError("these values remove servers, and the cluster has no quorum to say if it needs them")
    leaving = [each for each in cluster.brokers if each.broker_id > plan.brokers]
    obstacles = [
        f"broker {each.broker_id} has replicas. Run: {plan.streamctl} broker drain {each.broker_id}"
        for each in leaving
        if each.replicas
    ] + [
        f"coordinator {number} is in the quorum. Run: {plan.streamctl} quorum remove {number} --yes"
        for number in sorted({each.coordinator_id for each in cluster.coordinators})
        if number > plan.coordinators
    ]
    if obstacles:
        raise JobError("\n".join(["these values would remove servers that the cluster needs:", *obstacles]))
    return [each.broker_id for each in leaving]
