"""The Helm chart's jobs, from rendered values, against real servers."""

import asyncio
import os
from dataclasses import replace

import pytest

from streamkeep import Password, Producer
from streamkeep.security import VARIABLES, ClientSecurity
from streamkeep.testing import Cluster as SecuredCluster
from streamkeep_chart.connection import connect
from streamkeep_chart.guards import check_removals
from streamkeep_chart.plan import JobError
from streamkeep_chart.provision import has_topic_defaults, provision, quorum_faults, wait_for_replicas
from streamkeep_chart.verify import verify
from tests.support.processes.cluster import Cluster
from tests.support.waiting import eventually, until
from tests.unit.deploy.chart import NAME, SWITCHES, MemoryNamespace, plan_of, release

pytestmark = pytest.mark.process

ONE_OF_EACH = {"coordinators": {"count": 1}, "brokers": {"count": 1}}


@pytest.fixture(scope="module")
def environment():
    with SecuredCluster(secure=True) as cluster:
        login = {VARIABLES[name]: text for name, text in ClientSecurity(cluster.tls).options().items()}
        yield {**os.environ, **login, "STREAMKEEP_BOOTSTRAP": cluster.bootstrap}


@pytest.fixture
async def running(environment):
    """The values of the cluster that runs."""
    async with connect(environment) as admin:
        settings = await admin.describe_coordinator_settings(1)
    defaults = {name: settings[name].value for name in settings if name.startswith("default_")}
    return {**ONE_OF_EACH, "coordinators": {"count": 1, "settings": defaults}}


async def test_declared_things_are_created_and_stay_when_the_values_drop_them(environment, running, tmp_path):
    (tmp_path / f"{NAME}-user-till").write_text("secret")
    values = {
        **running,
        "mirror": {**SWITCHES["mirror"]["mirror"], "operator": True},
        "tier": {"enabled": True, "url": (tmp_path / "bucket").as_uri()},
        "topics": [{"name": "a.b", "partitions": 2, "settings": {"retention_ms": 2**33, "tier": True}}],
        "users": [{"name": "till"}],
        "acls": [
            {"principal": "User:till", "operations": ["read"], "topics": ["-a"], "deny": True, "host": "::1"}
        ],
        "quotas": [{"clientId": "c", "produce": 2**30, "fetch": "1MiB"}],
    }
    (tmp_path / "bucket").mkdir()
    await provision(plan_of(values), environment, tmp_path)
    await provision(plan_of({**ONE_OF_EACH, "tier": values["tier"]}), environment, tmp_path)

    async with connect(environment) as admin:
        topic = await admin.describe_topic("a.b")
        assert len(topic.partitions) == 2
        assert {("retention_ms", str(2**33)), ("tier", "on")} <= {
            (it.name, it.value) for it in topic.settings
        }
        assert "till" in await admin.list_users()
        assert {"User:till", "User:mirror"} <= {each.principal for each in await admin.list_acls()}
        (quota,) = await admin.list_quotas()
        assert (quota.client_id, quota.produce_bytes_per_s, quota.fetch_bytes_per_s) == ("c", 2**30, 2**20)


async def test_a_change_that_deletes_records_fails_until_a_value_confirms_it(tmp_path):
    async with Cluster(tmp_path, brokers=1) as cluster:
        environment = {**os.environ, "STREAMKEEP_BOOTSTRAP": cluster.bootstrap}
        values = {**ONE_OF_EACH, "topics": [{"name": "t", "settings": {"retention_ms": "6m"}}]}
        async with connect(environment) as admin, Producer(cluster.bootstrap) as producer:
            await admin.create_topic("t", partitions=1)
            await producer.send_and_wait("t", b"order")
            with pytest.raises(JobError, match="confirmTopicChanges"):
                await provision(plan_of(values), environment, tmp_path)
            assert (await admin.describe_topic_settings("t"))["retention_ms"].value == "604800000"
            await provision(plan_of(values | {"confirmTopicChanges": True}), environment, tmp_path)
            assert (await admin.describe_topic_settings("t"))["retention_ms"].value == "360000"


async def test_a_password_is_replaced_only_on_request_and_a_failure_stops_nothing_else(
    environment, running, tmp_path
):
    async def apply(password, topics=(), **options):
        (tmp_path / f"{NAME}-user-ana").write_text(password)
        values = {**running, "users": [{"name": "ana", **options}], "topics": list(topics)}
        await provision(plan_of(values), environment, tmp_path)

    async def principal(password):
        async with connect(environment, Password("ana", password)) as admin:
            return (await admin.who_am_i()).principal

    await apply("first")
    await apply("first")
    with pytest.raises(JobError, match="updatePassword"):
        await apply("second", topics=[{"name": "anyway"}])
    assert await principal("first") == "User:ana"
    async with connect(environment) as admin:
        await admin.describe_topic("anyway")
    await apply("second", updatePassword=True)
    assert await principal("second") == "User:ana"


async def test_a_healthy_cluster_fails_the_test_if_it_lacks_what_the_values_list(environment):
    await verify(plan_of(ONE_OF_EACH), environment, attempts=1)
    values = {"brokers": {"count": 2}, "topics": [{"name": "absent"}], "users": [{"name": "nobody"}]}
    with pytest.raises(JobError, match="coordinator 2, coordinator 3, broker 2, topic absent, user nobody"):
        await verify(plan_of(values), environment, attempts=1)


async def test_topics_wait_for_the_coordinators_new_defaults(environment, running):
    assert await has_topic_defaults(plan_of(running), environment)
    changed = running["coordinators"]["settings"] | {"default_partitions": 77}
    assert not await has_topic_defaults(plan_of({"coordinators": {"settings": changed}}), environment)


async def test_topics_wait_for_a_default_that_the_values_no_longer_set(tmp_path, monkeypatch):
    monkeypatch.setenv("STREAMKEEP_COORDINATOR_DEFAULT_PARTITIONS", "7")
    async with Cluster(tmp_path, brokers=0) as cluster:
        assert not await has_topic_defaults(plan_of({}), {"STREAMKEEP_BOOTSTRAP": cluster.bootstrap})


async def test_nothing_is_allowed_if_a_denial_fails_or_a_user_has_a_components_name(environment, tmp_path):
    allow = {"principal": "User:bo", "operations": ["read"], "topics": ["*"]}
    async with connect(environment) as admin:
        await admin.create_user("registry", "secret")
        for values in (
            {"acls": [allow, {**allow, "deny": True, "host": "10.0.0.*"}]},
            {"acls": [allow], "registry": {"enabled": True}},
        ):
            with pytest.raises(JobError, match="no ACL that allows"):
                await provision(plan_of(ONE_OF_EACH | values), environment, tmp_path)
        assert not {"User:bo", "User:registry"} & {each.principal for each in await admin.list_acls()}


async def test_a_coordinator_that_does_not_vote_or_a_broker_without_a_rack_is_reported(environment):
    assert "coordinator 2 is not a voter" in (await quorum_faults(plan_of({}), environment))[0]
    plan = plan_of({**ONE_OF_EACH, "brokers": {"count": 1, "racks": {"enabled": True}}})
    with pytest.raises(JobError, match="a rack for broker 1"):
        await verify(plan, environment, attempts=1)


async def test_a_voter_without_a_pod_is_reported(environment):
    (fault,) = await quorum_faults(replace(plan_of({}), coordinators=0), environment)
    assert "coordinator 1 is a voter but has no pod" in fault


async def test_components_wait_for_as_many_brokers_as_their_topics_get_replicas(environment, capsys):
    plan = replace(plan_of({}), brokers=5)
    await wait_for_replicas(
        replace(plan, settings={"coordinator": {"default_replication_factor": "1"}}), environment
    )
    waiting = asyncio.create_task(wait_for_replicas(plan, environment))
    await until(lambda: waiting.done() or "the brokers [2, 3]" in capsys.readouterr().out)
    assert not waiting.done()
    waiting.cancel()


async def test_the_brokers_keep_a_bucket_that_has_records(tmp_path):
    plan, installed = plan_of({}), MemoryNamespace(release(SWITCHES["tier"]))
    (tmp_path / "bucket").mkdir()
    async with Cluster(tmp_path, brokers=1) as cluster:
        environment = {"STREAMKEEP_BOOTSTRAP": cluster.bootstrap}
        async with connect(environment) as admin, Producer(cluster.bootstrap) as producer:
            await admin.enable_tier((tmp_path / "bucket").as_uri())
            await admin.create_topic("kept", partitions=1, settings={"tier": "on", "tier_upload_ms": "1s"})
            await check_removals(plan, installed, environment)
            await (await producer.send("kept", b"a"))

            async def is_refused():
                (outcome,) = await asyncio.gather(
                    check_removals(plan, installed, environment), return_exceptions=True
                )
                assert isinstance(outcome, JobError) and "records of kept" in str(outcome)

            await eventually(is_refused)


async def test_a_broker_is_removed_only_when_the_cluster_says_that_it_is_empty(tmp_path):
    installed = MemoryNamespace(release({"coordinators": {"count": 1}, "brokers": {"count": 2}}))
    plan = plan_of(ONE_OF_EACH)
    async with Cluster(tmp_path, brokers=2) as cluster:
        environment = {**os.environ, "STREAMKEEP_BOOTSTRAP": cluster.bootstrap}
        async with connect(environment) as admin:
            await admin.create_topic("both", replication_factor=2)
            with pytest.raises(JobError, match="broker drain 2"):
                await check_removals(plan, installed, environment)
            with pytest.raises(JobError, match="broker 2 has replicas but no pod"):
                await provision(plan, environment, tmp_path)
            assert not any(each.draining for each in (await admin.describe_cluster()).brokers)

            await admin.delete_topic("both")
            await check_removals(plan, installed, environment)
            assert [each.draining for each in (await admin.describe_cluster()).brokers] == [False, True]
            await cluster.brokers[2].stop()
            await provision(plan, environment, tmp_path)
            assert list(await admin.broker_addresses()) == [1]
