"""Each built-in role does its documented job, on topics with schemas."""

from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from streamctl.commands.acl.roles import BUILT_IN
from streamctl.main import cli
from streamkeep import Password, Tls, blocking
from streamkeep.serializers.registry import RegistrySerializer
from tests.sim.registry.process import avro
from tests.support.cli.connect import Operator
from tests.support.console import wait_until
from tests.support.web_services import admin_flags, running_registry

pytestmark = pytest.mark.process

PASSWORD = "correct-horse"
ORDER = {"cents": 450}
GRANTS = [
    "User:registry --role registry",
    "User:writer --role writer --topic orders --transactional-id till",
    "User:reader --role reader --topic orders --group billing",
    "User:worker --role worker --topic orders --topic packing.dead --group packing",
    "User:operator --role operator",
    "User:connect --role connect",
    "User:connect --role reader --topic orders",
    "User:link --role mirror-source --topic orders --group billing",
    "User:link --role mirror-destination --topic orders --topic orders.diverged --group billing",
]


class Site(SimpleNamespace):
    def login(self, user):
        return {"tls": Tls(ca_file=self.cluster.tls.ca_file), "credentials": Password(user, PASSWORD)}

    def flags(self, user):
        if user == "admin":
            return admin_flags(self.cluster)
        return [f"--ca-file={self.cluster.tls.ca_file}", f"--user={user}", f"--password-file={self.password}"]

    def run(self, user, line):
        environment = {"XDG_CONFIG_HOME": str(self.folder), "STREAMKEEP_BOOTSTRAP": self.cluster.bootstrap}
        result = CliRunner().invoke(cli, [*line.split(), *self.flags(user)], env=environment)
        assert result.exit_code == 0, result.output
        return result.output

    def client(self, kind, user, *arguments, schema=(), **options):
        access = {"user": user, "password": PASSWORD, "ca_file": self.registry.ca_file}
        serializer = RegistrySerializer(self.registry.url, *schema, **access)
        return kind(
            self.cluster.bootstrap, *arguments, value_serializer=serializer, **self.login(user), **options
        )


def site_of(cluster, folder, grants):
    site = Site(cluster=cluster, folder=folder, password=folder / "password")
    site.password.write_text(PASSWORD)
    for user in {each.split()[0].removeprefix("User:") for each in grants}:
        site.run("admin", f"user create {user} --new-password-file {site.password}")
    for each in grants:
        site.run("admin", f"acl add {each}")
    return site


@pytest.fixture(scope="module")
def site(cluster, tmp_path_factory):
    """The roles `registry`, `operator` and `writer` set it up."""
    site = site_of(cluster, tmp_path_factory.mktemp("site"), GRANTS[:-1])
    with running_registry(cluster, site.folder, identity=site.flags("registry")) as site.registry:
        site.run("operator", "topic create orders --partitions 1")
        schema = ("orders-value", avro("Order", "cents"))
        producer = site.client(blocking.Producer, "writer", schema=schema, transactional_id="till")
        with producer, producer.transaction() as transaction:
            transaction.send("orders", ORDER)
        yield site


def test_every_role_has_a_job():
    assert {each.split()[2] for each in GRANTS} == BUILT_IN.keys()


def test_a_reader_decodes_and_commits(site):
    with site.client(blocking.Consumer, "reader", "orders", group="billing", start="earliest") as consumer:
        assert next(consumer).value == ORDER
        consumer.commit()


def test_a_worker_decodes_the_jobs_of_a_queue_that_an_operator_administers(site):
    for line in ("create packing --topic orders", "pause packing", "resume packing"):
        site.run("operator", f"queue {line}")
    for treatment in ("redrive", "discard"):
        with site.client(blocking.QueueConsumer, "worker", "orders", queue="packing") as queue:
            jobs = queue.take(1)
            assert [each.value for each in jobs] == [ORDER]
            jobs.reject("out of boxes")
        site.run("operator", "queue describe packing")
        site.run("operator", f"queue {treatment} packing --yes")
    site.run("operator", "queue delete packing --yes")


def test_an_operator_administers_schemas(site):
    for request in (
        ("POST", "/subjects/other/versions", {"schema": '"int"'}),
        ("PUT", "/config", {"compatibility": "FULL"}),
        ("DELETE", "/subjects/other"),
    ):
        assert site.registry.call(Password("operator", PASSWORD), *request)[0] == 200


def test_a_connect_worker_runs_a_sink_that_decodes(site, tmp_path):
    settings = {
        "folder": tmp_path / "out",
        "schema_registry": site.registry.url,
        "schema_registry_ca_file": site.registry.ca_file,
        "schema_registry_user": "connect",
        "schema_registry_password": f"${{file:{site.password}}}",
    }
    with Operator(tmp_path, site.cluster.bootstrap, tuple(site.flags("connect"))) as operator:
        operator.start("worker")
        operator("apply", operator.file("out", "file-sink", settings, topics=["orders"]))


async def test_a_link_copies_records_with_their_schemas(site, tmp_path):
    def read_copy(west, admin):
        wait_until(lambda: {"orders", "__schemas"} <= {it.name for it in admin.list_topics(internal=True)})
        with running_registry(west.cluster, tmp_path, identity=west.flags("registry")) as west.registry:
            wait_until(
                lambda: west.registry.call(Password("reader", PASSWORD), "GET", "/schemas/ids/1")[0] == 200
            )
            with west.client(blocking.Consumer, "reader") as consumer:
                consumer.assign({("orders", 0): 0})
                return next(consumer).value
