"""Refuses a change to a release that would lose data or lock clients out. Each check raises JobError."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from streamkeep import Admin, StreamkeepError
from streamkeep_chart.certificates import missing_names
from streamkeep_chart.connection import connect
from streamkeep_chart.kubernetes import Namespace, secret_files
from streamkeep_chart.plan import JobError, Plan
from streamkeep_common.settings import BROKER_SETTINGS, COORDINATOR_SETTINGS, TOPIC_SETTINGS

CLAIM = re.compile(r"data(?P<volume>\d*)-(?P<cluster>.+)-(broker|coordinator)-(?P<id>\d+)")
GRACE_S = {"coordinator": 30, "broker": 60}
"""The pods' terminationGracePeriodSeconds."""


def check_settings(plan: Plan) -> None:
    """The settings are valid, and let a server stop before Kubernetes kills it."""
    try:
        for table in (COORDINATOR_SETTINGS, BROKER_SETTINGS):
            texts = table.defaults() | table.validate(plan.settings[table.scope])
            waits = [name for name in ("stop_catch_up_ms", "stop_timeout_ms") if name in table]
            if sum(table.parse(name, texts[name]) for name in waits) >= GRACE_S[table.scope] * 1000:
                raise JobError(
                    f"Kubernetes kills a {table.scope} after {GRACE_S[table.scope]} s, so "
                    f"{' plus '.join(waits)} must be less than that"
                )
        for topic in plan.topics.values():
            TOPIC_SETTINGS.validate(topic["settings"])
    except StreamkeepError as error:
        raise JobError(str(error)) from None


def _claims(plan: Plan, namespace: Namespace) -> list[re.Match[str]]:
    found = [each["metadata"] for each in namespace.find("persistentvolumeclaims", plan.labels)]
    kept = [each["name"] for each in found if "deletionTimestamp" not in each]
    return [claim for name in kept if (claim := CLAIM.fullmatch(name))]


def earlier_plan(plan: Plan, namespace: Namespace) -> dict[str, Any] | None:
    """Return the plan that was applied last, also after `helm uninstall`. It binds while volumes exist."""
    program = namespace.get("configmaps", f"{plan.name}-provision")
    return json.loads(program["data"]["plan.json"]) if program and _claims(plan, namespace) else None


def check_volumes(plan: Plan, namespace: Namespace) -> None:
    """The servers keep their names and volumes. Under other names they would be a new cluster."""
    claims = _claims(plan, namespace)
    own = [each for each in claims if each["cluster"] == plan.name]
    if claims and not own:
        name = claims[0]["cluster"]
        raise JobError(
            f"these values would replace the cluster {name} with an empty one named {plan.name}. "
            f"Set fullnameOverride={name}, or delete its volume claims"
        )
    for each in own:
        if int(each["volume"] or 1) > plan.volumes and int(each["id"]) <= plan.brokers:
            raise JobError(
                f"these values would take the volume {each[0]} from its broker. "
                "Raise brokers.storage.volumes, or delete the claim if it has no replicas"
            )


def check_trust(plan: Plan, namespace: Namespace) -> None:
    """The CA stays the same. It would not after an upgrade that leaves out the values file, for example."""
    earlier = earlier_plan(plan, namespace)
    before = earlier["trust"] if earlier else plan.trust
    if before != plan.trust and not plan.allow_new_ca:
        raise JobError(
            f"these values change the source of certificates from {before} to {plan.trust}, which locks out "
            "the current clients. If you intend that, set certificates.allowNewCa=true this once"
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
    """Neither a server nor the bucket goes while the cluster needs it.

    The cluster is asked only if the values remove one, so that an upgrade can repair a cluster that is down.
    """
    if not (earlier := earlier_plan(plan, namespace)):
        return
    drops_bucket = earlier["tier_url"] and not plan.tier_url
    if (
        not drops_bucket
        and earlier["brokers"] <= plan.brokers
        and earlier["coordinators"] <= plan.coordinators
    ):
        return
    try:
        async with connect(environment) as admin:
            if drops_bucket:
                await _check_bucket_is_unused(admin)
            # Drained first, a broker cannot get a new replica between the check and its removal.
            for broker_id in await _removable_brokers(plan, admin):
                await admin.drain_broker(broker_id)
            await _removable_brokers(plan, admin)
    except StreamkeepError as error:
        raise JobError(
            f"these values remove servers or the bucket, and the cluster cannot say if it needs them: {error}"
            "\nAfter `helm uninstall`, install with the earlier values first, or delete the volume claims"
        ) from None


async def _check_bucket_is_unused(admin: Admin) -> None:
    if topics := {each.topic for each in (await admin.describe_tier()).partitions if each.uploaded_bytes}:
        raise JobError(
            f"these values take away the bucket, which has records of {', '.join(sorted(topics))}. "
            "Keep tier.enabled; the topic setting tier=off stops uploads"
        )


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
