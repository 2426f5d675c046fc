"""The schema registry guide works as printed, and streamctl and the console decode through a registry."""

import html
from decimal import Decimal

import pytest

from streamctl.sql.restricted import run_query
from streamkeep import blocking
from streamkeep.serializers.registry import RegistrySerializer
from streamkeep.testing import Cluster
from tests.support.cli.program import Streamctl
from tests.support.console import Visitor, running_console
from tests.support.documents import RegistryTypist, blocks
from tests.support.schema_registry import MockRegistry

pytestmark = pytest.mark.process

OLD_URL = "http://old-registry:8081"
GUIDE = "docs/guides/schema-registry.md"
PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
ORDER = {"type": "record", "name": "Order", "fields": [{"name": "price", "type": PRICE}]}


def test_the_guide_does_what_it_says(tmp_path):
    typist = RegistryTypist(tmp_path)
    try:
        typist.follow(GUIDE)
        subjects = typist.shell(".venv/bin/streamctl schema list -o name").split()
    finally:
        typist.shell(".venv/bin/streamctl dev stop")

    assert subjects == ["alerts-value", "tea-orders-value", "teashop-value"]
    assert list(tmp_path.glob("export/teashop/*.parquet"))


def test_the_migration_guide_does_what_it_says(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with Cluster(registry=True) as old, Cluster(registry=True) as new:
        stored = RegistrySerializer(old.registry_url, "orders-value", ORDER).encode({"price": Decimal(1)})
        streamctl = Streamctl(tmp_path)
        streamctl("context", "add", "new", new.bootstrap, "--schema-registry", new.registry_url, "--use")
        for block in blocks("docs/guides/schema-migration.md"):
            for line in block.commands():
                streamctl(*line.replace(OLD_URL, old.registry_url).split()[1:])
        (tmp_path / "later.avsc").write_text('"string"')

        assert streamctl("schema", "register", "later", "later.avsc", "-o", "json").json["id"] == 100_002
        assert RegistrySerializer(new.registry_url).decode(stored) == {"price": 1}
        assert streamctl("schema", "mode", "-o", "json").json["mode"] == "READWRITE"


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """A topic with an Avro record and a plain one, and the options of its registry, which needs a token."""
    tmp_path = tmp_path_factory.mktemp("shop")
    with MockRegistry() as registry, Cluster(processes=True) as cluster:
        registry.authorization = "Bearer secret"
        (tmp_path / "token").write_text("secret\n")
        cluster.create_topic("orders", partitions=1)
        key = RegistrySerializer(registry.url, "orders-key", '"string"', token="secret").encode("first")
        value = RegistrySerializer(registry.url, "orders-value", ORDER, token="secret").encode(
            {"price": Decimal("4.50")}
        )
        with blocking.Producer(cluster.bootstrap) as producer:
            producer.send("orders", value, key=key)
            producer.send("orders", b'{"price":1.25}', key=b"plain")
        options = {"schema_registry": registry.url, "schema_registry_token_file": str(tmp_path / "token")}
        yield cluster, options, value


def test_consume_decodes_keys_and_values_unless_bytes_are_wanted(shop, tmp_path):
    (cluster, options, stored), streamctl = shop, Streamctl(tmp_path)
    flags = [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
    streamctl("context", "add", "shop", cluster.bootstrap, "--use", *flags)
    streamctl("context", "add", "stranger", cluster.bootstrap, flags[0])

    assert streamctl("context", "show", "-o", "json").json["schema_registry"] == options["schema_registry"]
    decoded = streamctl.process("consume", "orders", "-e", "-f", "%k %s\\n").out
    assert decoded == b'"first" {"price":4.50}\nplain {"price":1.25}\n'
    assert streamctl.process("consume", "orders", "-c", "1", "--raw").out == stored + b"\n"
    refused = streamctl.process("consume", "orders", "-e", "--context", "stranger", expect=1)
    assert (refused.out, "HTTP 401" in refused.err) == (b"", True)


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        (["--schema-registry", "localhost:8081"], "is not a schema registry URL"),
        (["--schema-registry", "http://a:b@localhost"], "must not contain credentials"),
        (["--schema-registry", "http://localhost", "--schema-registry-user", "a"], "a user and a password"),
        (["--schema-registry-user", "a"], "need --schema-registry"),
    ],
)
def test_a_context_with_invalid_registry_options_is_refused(tmp_path, flags, reason):
    assert reason in Streamctl(tmp_path)("context", "add", "shop", "localhost:7101", *flags, expect=2).err


def test_the_console_shows_searches_and_queries_decoded_values(shop):
    cluster, options, _ = shop
    with running_console(cluster.bootstrap, registry=options) as running:
        visitor = Visitor.by_link(running.console.link.url)
        pages = [
            visitor.get("/topics/orders"),
            visitor.get("/topics/orders/record?partition=0&offset=0"),
            visitor.post("/search", topic="orders", value="price..4"),
        ]
        result = running.call(
            run_query("select sum(price) from orders", cluster.bootstrap, {}, registry=options)
        )

    assert all("4.50" in html.unescape(each.text) and "first" in each.text for each in pages)
    assert result.rows == [["5.75"]]
