"""A group's page leads to what holds the group up, and a form keeps what was typed."""

import pytest

from streamkeep import blocking, testing
from tests.integration.console.test_health import streamctl, words
from tests.support.console import Visitor, running_console, wait_until

pytestmark = pytest.mark.process

ORIGIN = "https://console.test"
SINK = """
name = "archive"
connector = "tests.integration.connect.samples:Appender"
topics = ["t"]

[config]
folder = "{folder}"
"""


def test_a_group_links_to_its_failing_connector_and_to_the_transaction_that_blocks_it(tmp_path):
    (tmp_path / "sink.toml").write_text(SINK.format(folder=tmp_path))
    with testing.Cluster() as cluster, blocking.Admin(cluster.bootstrap) as admin:
        cluster.create_topic("t", partitions=1)
        applied = streamctl(cluster, "connect", "apply", str(tmp_path / "sink.toml"))
        assert applied.exit_code == 0, applied.output
        admin.alter_group_offsets("connect.archive", {("t", 0): 0}).values_or_raise()
        with (
            running_console(cluster.bootstrap) as running,
            blocking.Producer(cluster.bootstrap, transactional_id="slow") as producer,
            producer.transaction() as transaction,
        ):
            transaction.send("t", b"x").result()
            visitor, url = Visitor.by_link(running.console.link.url), "/group?name=connect.archive"
            wait_until(lambda: '<a href="/transactions">Transactions</a>' in visitor.get(url).text)
            assert "archive is unassigned" in words(page := visitor.get(url))
            assert 'href="/connector?name=archive"' in page.text


def test_a_wrong_password_keeps_the_name_of_the_user():
    with (
        testing.Cluster(secure=True) as cluster,
        running_console(cluster.bootstrap, cluster.tls, login=True, public_url=ORIGIN) as running,
    ):
        page = Visitor(ORIGIN, running.console.port).post("/login", user="ann", password="guess").text
    assert 'name="user" value="ann"' in page and "guess" not in page
