"""A key has one latest value, although added partitions have left an older one behind."""

from streamkeep.blocking import Admin, Producer
from streamkeep.tables import TopicTable


def test_a_moved_key_has_only_its_newest_value_or_deletion(cluster, client):
    topic = cluster.topic(partitions=1, settings={"cleanup_policy": "compact"})
    with Producer(client) as producer, Admin(client) as admin:
        for key, value, time_ms in [
            (b"moved", b"1", 5),
            (b"gone", b"1", 5),
            (b"a", b"1", 9),
            (b"a", b"2", 8),
        ]:
            producer.send_and_wait(topic, value, key=key, timestamp_ms=time_ms)
        admin.add_partitions(topic, 2)
        producer.send_and_wait(topic, b"3", key=b"moved", partition=1, timestamp_ms=5)
        producer.send_and_wait(topic, None, key=b"gone", partition=1, timestamp_ms=6)
    rows = TopicTable(client, topic).to_arrow().to_pylist()
    assert sorted((each["_key"], each["_value"]) for each in rows) == [("a", "2"), ("moved", "3")]
