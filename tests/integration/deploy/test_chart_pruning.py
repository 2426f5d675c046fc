"""Pruning, and streamctl in a coordinator's pod, from rendered values against real servers."""

import asyncio
import json
import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from click.testing import CliRunner

from streamctl.main import cli
from streamkeep import Acl, Admin, Consumer, Password, Producer, Quota, Tls
from streamkeep.security import VARIABLES, ClientSecurity
from streamkeep.testing import Cluster
from streamkeep_chart import provision as job
from streamkeep_chart import pruning, record
from streamkeep_chart.connection import connect
from streamkeep_chart.ownership import Limit, Login, entries_of, rules_of
from streamkeep_chart.plan import JobError, ReplacedError
from streamkeep_common.errors import AuthenticationFailedError, UnavailableError
from tests.support.secured_services import running_registry
from tests.unit.deploy.chart import NAME, SWITCHES, MemoryNamespace, named, plan_of, pod_of, release

pytestmark = pytest.mark.process

RECORD = ("configmaps", f"{NAME}-owned")
READ = {"principal": "User:till", "operations": ["read"], "topics": ["a"]}
TILL = {
    "users": [{"name": "till"}],
    "acls": [READ, {**READ, "topics": ["b"], "deny": True}],
    "quotas": [{"principal": "User:till", "produce": "1MiB", "fetch": "1MiB"}],
}
ALLOW, DENY = Acl("User:till", "read", "topic", "a"), Acl("User:till", "read", "topic", "b", deny=True)
LIMITS = {Limit("User:till", "", name) for name in ("produce", "fetch")}
OF_TILL = {Login("till"), ALLOW, DENY, *LIMITS}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(secure=True) as running:
        yield running


class Shop:
    """A release. Its upgrades do what the hook and the job would do."""

    def __init__(self, admin, environment, folder, defaults):
        self.admin, self.environment, self.folder = admin, environment, folder
        self.servers = {"coordinators": {"count": 1, "settings": defaults}, "brokers": {"count": 1}}
        self.namespace, self.password = MemoryNamespace(), "secret"

    def prepare(self, **values):
        values = self.servers | values
        record.create(plan := plan_of(values), self.namespace)
        self.namespace.objects |= MemoryNamespace(release(values)).objects
        for user in plan.all_users:
            (self.folder / user.secret).write_text(self.password)
        return plan

    async def run(self, plan):
        await job.provision(plan, self.environment, self.folder, self.namespace)

    async def upgrade(self, **values):
        await self.run(self.prepare(**values))

    def recorded(self):
        return set(record.read(self.namespace.objects[RECORD]).entries)

    async def actual(self):
        admin = self.admin
        return entries_of(await admin.list_users(), await admin.list_acls(), await admin.list_quotas())


@pytest.fixture
async def shop(cluster, tmp_path, monkeypatch):
    async def in_this_process(arguments, environment):
        """A process for each command would take most of the tests' time."""
        done = await asyncio.to_thread(
            CliRunner().invoke, cli, arguments, env=environment, catch_exceptions=False
        )
        return done.exit_code == 0

    monkeypatch.setattr(job, "streamctl", in_this_process)
    monkeypatch.setattr("streamctl.ui.interrupts.heeded_signals", list)  # Only the main thread may.
    environment = {VARIABLES[name]: text for name, text in ClientSecurity(cluster.tls).options().items()}
    environment |= {"STREAMKEEP_BOOTSTRAP": cluster.bootstrap, pruning.IMAGE_VARIABLE: plan_of({}).image_name}
    async with connect(environment) as admin:
        settings = await admin.describe_coordinator_settings(1)
        defaults = {name: settings[name].value for name in settings if name.startswith("default_")}
        yield Shop(admin, environment, tmp_path, defaults)
        await admin.remove_acls(await admin.list_acls())
        for name in await admin.list_users():
            await admin.delete_user(name)
        for quota in await admin.list_quotas():
            await admin.remove_quota(quota.principal, quota.client_id)


def leftovers_in(log):
    return [line.strip() for line in log.splitlines() if line.startswith("  ")]


async def test_what_leaves_the_values_is_previewed_then_removed_and_a_rollback_restores_it(shop, capsys):
    by_hand = Acl("User:other", "write", "topic", "a")
    await shop.upgrade(**TILL, topics=[{"name": "a"}])
    await shop.admin.add_acls([by_hand, by_hand._replace(principal="User:till")])
    before = await shop.actual()
    capsys.readouterr()

    await shop.upgrade(prune=False)
    preview = leftovers_in(capsys.readouterr().out)
    assert preview == [str(each) for each in (Login("till"), ALLOW, *sorted(LIMITS))]
    assert await shop.actual() == before

    await shop.upgrade()
    log = capsys.readouterr().out
    assert "Removed user till" in log and f"Keeping `{DENY}`" in log
    assert (await shop.actual(), shop.recorded()) == ({by_hand, DENY}, {DENY})
    await shop.admin.describe_topic("a")

    await shop.upgrade(**TILL)
    assert (await shop.actual(), shop.recorded()) == ({*OF_TILL, by_hand}, OF_TILL)


async def test_a_certificate_keeps_the_listed_rights_of_a_user_that_leaves(shop):
    await shop.upgrade(**TILL)
    await shop.upgrade(**TILL | {"users": []})
    assert await shop.actual() == shop.recorded() == OF_TILL - {Login("till")}


async def test_a_password_follows_its_secret_but_one_that_was_revoked_by_hand_does_not_return(shop):
    async def accepts(password):
        return await job._is_accepted(Password("till", password), shop.environment)

    for shop.password in "first", "second", "third":
        await shop.upgrade(**TILL)
    assert [await accepts(each) for each in ("second", "third")] == [False, True]

    await shop.admin.set_password("till", "by hand")
    for _ in range(2):
        with pytest.raises(JobError, match="this release did not set it"):
            await shop.upgrade(**TILL)
    assert not await accepts("third")
    for shop.password in "by hand", "fourth":
        await shop.upgrade(**TILL)
    assert await accepts("fourth")


async def test_a_removed_users_open_consumer_fails_although_others_may_still_read(shop, cluster):
    everybody = {
        "acls": [{**READ, "principal": "User:*", "topics": ["open"]}],
        "topics": [{"name": "open", "partitions": 1}],
    }
    await shop.upgrade(users=[{"name": "till"}], **everybody)
    async with Producer(cluster.bootstrap, tls=cluster.tls) as producer:
        await (await producer.send("open", b"first"))
    login = {"tls": Tls(ca_file=cluster.tls.ca_file), "credentials": Password("till", "secret")}
    async with Consumer(cluster.bootstrap, **login) as consumer:
        await consumer.assign([("open", 0)], start="earliest")
        records = aiter(consumer)
        assert (await anext(records)).value == b"first"
        await shop.upgrade(**everybody)
        with pytest.raises(AuthenticationFailedError):
            await anext(records)


async def test_a_limit_leaves_its_quota_alone_and_one_that_was_set_by_hand_stays(shop):
    await shop.upgrade(quotas=[{"clientId": "c", "produce": 1, "fetch": 2}])
    await shop.admin.set_quota(Quota(client_id="c", connections=3))
    await shop.upgrade(quotas=[{"clientId": "c", "fetch": 2}])
    assert await shop.admin.list_quotas() == [Quota("", "c", fetch_bytes_per_s=2, connections=3)]


async def test_the_recorded_rules_are_those_that_streamctl_adds(shop):
    names = {"topics": ["t"], "groups": ["g"], "transactionalIds": ["i"], "subjects": ["s"]}
    acls = [
        {"principal": "User:a", "operations": ["all"], "cluster": True, "prefix": True, **names},
        {
            "principal": "Group:b",
            "operations": ["read", "write"],
            "topics": ["*"],
            "deny": True,
            "host": "::1",
        },
        {"principal": "User:c", "role": "worker", "topics": ["t"], "groups": ["g"], "prefix": True},
        {"principal": "User:d", "role": "writer", "topics": ["t"], "subjects": ["s"], "host": "10.0.0.0/8"},
    ]
    components = {
        key: it for name in ("console", "registry", "connect") for key, it in SWITCHES[name].items()
    }
    await shop.upgrade(acls=acls, mirror=SWITCHES["mirror"]["mirror"] | {"operator": True}, **components)
    assert await shop.actual() == shop.recorded() >= set(rules_of(acls[0]))
    await shop.upgrade()
    assert await shop.actual() == set(rules_of(acls[1]))


@pytest.mark.parametrize(
    "mistake",
    [
        {"acls": [{**READ, "host": "10.0.0.*"}]},
        {"acls": [{"principal": "User:till", "role": "reader"}]},
        {"quotas": [{"principal": "User:till", "fetch": "much"}]},
    ],
)
async def test_a_failed_addition_keeps_leftover_rules_but_no_leftover_user(shop, mistake):
    other = {**READ, "principal": "User:other"}
    await shop.upgrade(**TILL | {"acls": [*TILL["acls"], other]})
    with pytest.raises(JobError, match="failed"):
        await shop.upgrade(**mistake)
    assert await shop.actual() == {DENY, *rules_of(other)} <= shop.recorded()


async def test_a_mistaken_topic_delays_no_revocation(shop):
    await shop.upgrade(acls=[READ])
    with pytest.raises(JobError, match="topic apply failed"):
        await shop.upgrade(topics=[{"name": ".."}])
    assert not await shop.actual()


async def test_a_failed_removal_stops_the_rest_and_the_next_run_finishes(shop, monkeypatch):
    async def refuse(*_):
        raise UnavailableError("no quorum")

    await shop.upgrade(**TILL)
    with monkeypatch.context() as patch, pytest.raises(JobError, match=r"removing `allow.*no quorum"):
        patch.setattr(Admin, "remove_acls", refuse)
        await shop.upgrade(users=TILL["users"])
    assert await shop.actual() == OF_TILL <= shop.recorded()
    await shop.upgrade(users=TILL["users"])
    assert await shop.actual() == {Login("till"), DENY}


async def test_a_job_that_dies_while_it_adds_leaves_nothing_without_an_owner(shop, monkeypatch):
    async def die(*_, **__):
        raise asyncio.CancelledError

    with monkeypatch.context() as patch, pytest.raises(asyncio.CancelledError):
        patch.setattr(pruning.Pruner, "finish", die)
        await shop.upgrade(**TILL)
    assert await shop.actual() == OF_TILL
    await shop.upgrade()
    assert await shop.actual() == {DENY}


async def test_a_listed_rule_is_taken_over_but_not_a_user_with_another_password(shop):
    await shop.admin.create_user("till", "another")
    await shop.admin.add_acls([ALLOW])
    with pytest.raises(JobError, match="password differs"):
        await shop.upgrade(**TILL)
    await shop.upgrade()
    assert await shop.actual() == {Login("till"), DENY}


async def test_a_user_from_before_the_record_is_recorded_together_with_its_denies(shop, monkeypatch):
    async def die(*_):
        raise asyncio.CancelledError

    await shop.admin.create_user("till", "secret")
    with monkeypatch.context() as patch, pytest.raises(asyncio.CancelledError):
        patch.setattr(job, "streamctl", die)
        await shop.upgrade(**TILL)
    assert shop.recorded() == OF_TILL


async def test_a_user_returns_only_after_its_denies(shop, monkeypatch):
    async def and_then_check(*arguments):
        has_succeeded = await original(*arguments)
        actual = await shop.actual()
        assert Login("till") not in actual or DENY in actual
        return has_succeeded

    original = job.streamctl
    monkeypatch.setattr(job, "streamctl", and_then_check)
    with pytest.raises(JobError, match="user till: it was not created"):
        await shop.upgrade(users=TILL["users"], acls=[{**READ, "deny": True, "host": "10.0.0.*"}])
    await shop.upgrade(**TILL)
    assert await shop.actual() == OF_TILL


async def test_a_role_that_was_added_by_hand_keeps_the_schemas_that_it_shared_with_a_listed_one(shop, capsys):
    by_hand = rules_of({"principal": "User:bi", "role": "reader", "topics": ["a"], "groups": ["g"]})
    await shop.admin.add_acls(by_hand)
    await shop.upgrade(acls=[{"principal": "User:bi", "role": "writer", "topics": ["a"]}])
    await shop.upgrade()
    assert await shop.actual() == set(by_hand)
    assert "Keeping `allow User:bi read on subject 'a-value'`" in capsys.readouterr().out


async def test_the_admin_keeps_its_access_when_its_password_is_removed(shop):
    await shop.upgrade(users=[{"name": "admin"}], security={"superUsers": ["User:admin"]})
    await shop.upgrade()
    assert not await shop.actual()


@pytest.mark.parametrize("kind", ["deleted", "of another cluster"])
async def test_without_its_record_the_job_removes_nothing_and_names_who_stays(shop, kind, capsys):
    await shop.upgrade(**TILL)
    stored = shop.namespace.objects.pop(RECORD)
    if kind != "deleted":
        shop.namespace.objects[RECORD] = record.written(stored, record.Record("another", OF_TILL))
    for _ in range(2):
        await shop.upgrade()
        log = capsys.readouterr().out
        assert "never removed: the users till" in log and "never removed: ACL rules of User:till" in log
    assert (await shop.actual(), shop.recorded()) == (OF_TILL, set())


@pytest.mark.parametrize("trouble", ["damaged", "missing", "refused"])
async def test_an_unusable_record_stops_only_a_job_that_prunes(shop, trouble, monkeypatch, capsys):
    def refuse(*_):
        raise JobError("Kubernetes refused")

    async def upgrade(**values):
        plan = shop.prepare(**TILL, **values)
        with monkeypatch.context() as patch:
            if trouble == "damaged":
                shop.namespace.objects[RECORD]["data"] = {record.KEY: "{"}
            elif trouble == "missing":
                del shop.namespace.objects[RECORD]
            else:
                patch.setattr(shop.namespace, "save", refuse)
            await shop.run(plan)

    with pytest.raises(JobError, match=f"(?s){trouble}.*no user, ACL or quota was added"):
        await upgrade(topics=[{"name": trouble}])
    assert not await shop.actual()
    await shop.admin.describe_topic(trouble)
    await upgrade(prune=False)
    assert await shop.actual() == OF_TILL
    log = capsys.readouterr().out
    assert "leftovers are unknown" in log and "Nothing that is recorded" not in log


@pytest.mark.parametrize("change", ["create_user", "delete_user"])
async def test_a_job_changes_nothing_more_once_a_later_upgrade_has_begun(shop, change, monkeypatch):
    async def and_then_upgrade(*arguments, **options):
        await original(*arguments, **options)
        shop.namespace.objects |= later

    original, later = getattr(Admin, change), MemoryNamespace(release({})).objects
    monkeypatch.setattr(Admin, change, and_then_upgrade)
    with pytest.raises(ReplacedError):
        await shop.upgrade(**TILL)
        await shop.upgrade()
    assert await shop.actual() == ({DENY, Login("till")} if change == "create_user" else {DENY})
    assert shop.recorded() == OF_TILL


async def test_an_earlier_job_that_is_retried_with_the_latest_plan_but_its_own_image_removes_nothing(shop):
    await shop.upgrade(**TILL)
    with pytest.raises(ReplacedError):
        await shop.upgrade(image={"tag": "later"})
    assert await shop.actual() == OF_TILL


async def test_the_jobs_role_allows_what_it_does_and_no_more(shop):
    plan = shop.prepare(**TILL)
    shop.namespace.calls.clear()
    await shop.run(plan)
    rules = named(release({}), "Role", f"{NAME}-provision")["rules"]
    assert shop.namespace.calls == {
        (verb, kind, name)
        for it in rules
        for verb in it["verbs"]
        for kind in it["resources"]
        for name in it["resourceNames"]
    }


async def test_streamctl_in_a_coordinators_pod_uses_the_registry_and_reads_plain_records_without_it(
    shop, cluster, tmp_path
):
    def streamctl(*arguments, stdin=""):
        command = [sys.executable, "-m", "streamctl", *arguments]
        done = subprocess.run(
            command, env=variables, input=stdin, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    await shop.upgrade(**SWITCHES["registry"], topics=[{"name": "avro"}, {"name": "plain"}])
    resources, user = release(SWITCHES["registry"]), plan_of(SWITCHES["registry"]).registry_user
    (container,) = pod_of(named(resources, "StatefulSet", f"{NAME}-coordinator"))["spec"]["containers"]
    (path,) = [each["value"] for each in container["env"] if each["name"] == "STREAMCTL_REGISTRY_FILE"]
    file = tmp_path / Path(path).name
    text = named(resources, "ConfigMap", f"{NAME}-streamctl-registry")["data"][file.name]
    variables = os.environ | shop.environment | {"STREAMCTL_REGISTRY_FILE": str(file)}
    schema = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
    (tmp_path / "order.avsc").write_text(json.dumps(schema))
    with running_registry(cluster, tmp_path) as registry:
        file.write_text(
            text.replace(tomllib.loads(text)["schema_registry"], registry.url)
            .replace("/admin/ca.crt", str(cluster.tls.ca_file))
            .replace(f"{Path(path).parent}/password", str(tmp_path / user.secret))
        )
        streamctl("schema", "register", "avro-value", str(tmp_path / "order.avsc"))
        streamctl("produce", "avro", "--schema=avro-value", stdin='{"id": 7}\n')
        assert json.loads(streamctl("consume", "avro", "--exit-at-end")) == {"id": 7}
    streamctl("produce", "plain", "--no-schema-check", stdin="hello\n")
    assert streamctl("consume", "plain", "--exit-at-end") == "hello\n"
