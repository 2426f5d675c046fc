"""`streamctl` and the console delete a tiered topic only once the bucket has its records."""

from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient

from streamkeep import blocking, testing
from streamkeep_common.bucket_urls import folder_of
from tests.support.cli.program import Streamctl
from tests.support.console import Visitor, running_console, shown_in

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster():
    with testing.Cluster(tier=True, kafka=True) as cluster:
        yield cluster


def fill(cluster, name):
    """Create a tiered topic with five records, and return a function that says if the bucket has them."""
    with blocking.Admin(cluster.bootstrap) as admin, blocking.Producer(cluster.bootstrap) as producer:
        admin.create_topic(name, partitions=1, settings={"tier": "on"})
        producer.send_many(name, [f"record of {name}".encode()] * 5)
        folder = Path(folder_of(admin.describe_tier().url))
    return lambda: any(f"record of {name}".encode() in each.read_bytes() for each in folder.glob("**/*.log"))


def test_the_command_uploads_the_records(cluster, tmp_path):
    streamctl, is_uploaded = Streamctl(tmp_path, cluster.bootstrap), fill(cluster, "saved")
    assert streamctl("topic", "delete", "saved", "--dry-run").err == "Would delete topic 'saved'.\n"
    assert not is_uploaded()
    assert streamctl("topic", "delete", "saved", "--yes").err == "Deleted topic 'saved'.\n"
    assert is_uploaded()


def test_the_console_uploads_the_records(cluster):
    is_uploaded = fill(cluster, "shown")
    with running_console(cluster.bootstrap) as running:
        visitor = Visitor.by_link(running.console.link.url)
        assert visitor.get("/topics/shown/losses").status == 200
        visitor.post("/topics/shown/delete", confirm="shown", **shown_in(visitor.get("/topics/shown/losses")))
        assert is_uploaded() and visitor.get("/topics/shown/losses").status == 404


def test_kafkas_api_uploads_the_records(cluster):
    is_uploaded, admin = fill(cluster, "foreign"), AdminClient({"bootstrap.servers": cluster.kafka_bootstrap})
    admin.delete_topics(["foreign"])["foreign"].result()
    assert is_uploaded() and "foreign" not in admin.list_topics().topics
