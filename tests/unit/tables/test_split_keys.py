"""The latest values of a topic that has grown come with a warning, and the reference's query is right."""

import re
from pathlib import Path

import duckdb

from streamkeep.blocking import Admin, Producer
from streamkeep.tables import TopicTable

REFERENCE = Path(__file__).parents[3] / "docs/reference/tables-semantics.md"


def test_one_moved_key_among_many_gives_one_warning_and_only_for_latest_values(cluster, client):
    topic, notices = cluster.topic(partitions=1, settings={"cleanup_policy": "compact"}), []

    def read(**options):
        return len(TopicTable(client, topic, on_notice=notices.append, **options).to_arrow())

    with Producer(client) as producer, Admin(client) as admin:
        producer.send_many(
            topic, [b'{"n": 1}'] * 3_000, keys=[b"%d" % each for each in range(3_000)]
        ).result()
        admin.add_partitions(topic, 2)
        producer.send_and_wait(topic, b'{"n": 2}', key=b"new", partition=1)
        assert read() == 3_001 and not notices
        producer.send_and_wait(topic, None, key=b"1500", partition=1)
    assert read(latest=False) == 3_002 and not notices
    assert read() == 3_001
    assert ["partitions 0 and 1" in str(each) for each in notices] == [True]
    with duckdb.connect() as database:
        TopicTable(client, topic, latest=False).register(database, "balances")
        query = re.search(r"select \* from log\.balances[^`]*", REFERENCE.read_text())[0]
        assert len(database.sql(query.replace("log.", "")).fetchall()) == 3_000
