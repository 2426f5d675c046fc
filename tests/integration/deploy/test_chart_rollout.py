"""`helm upgrade` stops no second server of a degraded cluster."""

import pytest

from streamkeep_chart.connection import connect
from streamkeep_chart.plan import JobError
from streamkeep_chart.rollout import check_rollout
from tests.support.processes.cluster import Cluster
from tests.support.waiting import eventually
from tests.unit.deploy.chart import NAME, MemoryNamespace, named, plan_of, pod_of, release
from tests.unit.deploy.manifests import of_kind

pytestmark = pytest.mark.process

SMALL = {"coordinators": {"count": 1}, "brokers": {"count": 2}}
SERVERS = ("coordinator-1", "broker-1", "broker-2")
RESTART = SMALL | {"image": {"tag": "later"}}


def installed(**changes):
    """All pods are ready, except that `changes` gives one another status, or None if it is missing."""
    namespace = MemoryNamespace(release(SMALL))
    for server in SERVERS:
        if status := changes.get(server.replace("-", "_"), "True"):
            namespace.objects["pods", f"{NAME}-{server}"] = {
                "metadata": {"name": f"{NAME}-{server}", "labels": plan_of(SMALL).labels},
                "status": {"conditions": [{"type": "Ready", "status": status}]},
            }
    return namespace


@pytest.mark.parametrize("status", ["False", None])
async def test_only_values_that_restart_servers_are_refused_while_one_is_down(status):
    namespace = installed(broker_1=status)
    with pytest.raises(JobError, match=f"not ready: {NAME}-broker-1. .*allowDegraded=true"):
        await check_rollout(plan_of(RESTART), namespace, {}, patience_s=0)
    harmless = SMALL | {"brokers": {"count": 3}, "users": [{"name": "till"}], "registry": {"enabled": True}}
    await check_rollout(plan_of(harmless), namespace, {}, patience_s=0)


async def test_a_cluster_that_does_not_run_can_be_upgraded():
    down = installed(coordinator_1=None, broker_1="False", broker_2="False")
    for namespace in down, MemoryNamespace():
        await check_rollout(plan_of(RESTART), namespace, {}, patience_s=0)


async def test_ready_pods_are_not_enough_while_a_replica_is_out_of_sync(tmp_path):
    async with Cluster(tmp_path, brokers=2) as cluster:
        environment = {"STREAMKEEP_BOOTSTRAP": cluster.bootstrap}
        async with connect(environment) as admin:
            await admin.create_topic("both", partitions=1, replication_factor=2)
        await check_rollout(plan_of(RESTART), installed(), environment)
        await cluster.brokers[2].stop()

        async def is_refused():
            refusal = ""
            try:
                await check_rollout(plan_of(RESTART), installed(), environment, patience_s=0)
            except JobError as error:
                refusal = str(error)
            assert "replicas of both are not in sync" in refusal

        await eventually(is_refused)


def test_the_check_precedes_only_upgrades_and_a_value_leaves_it_out():
    resources = release({})
    check, prepare = (named(resources, "Job", f"{NAME}-{each}") for each in ("check", "prepare"))
    account = named(resources, "Role", pod_of(check)["spec"]["serviceAccountName"])
    program = named(resources, "ConfigMap", pod_of(check)["spec"]["volumes"][0]["configMap"]["name"])
    hooks = [each["metadata"]["annotations"] for each in (account, program, check, prepare)]
    assert [int(each["helm.sh/hook-weight"]) for each in hooks] == [-20, -20, -15, -10]
    assert [each["helm.sh/hook"] == "pre-upgrade" for each in hooks] == [False, False, True, False]
    assert any("pods" in each["resources"] and "list" in each["verbs"] for each in account["rules"])
    overridden = of_kind(release({"allowDegraded": True}), "Job")
    assert f"{NAME}-check" not in [each["metadata"]["name"] for each in overridden]
