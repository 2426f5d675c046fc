"""A query never says that a key is missing because another partitioner has put it into another process."""

from streamkeep.blocking import Producer
from streamkeep.streams import App, NotOwnerError, NotReadyError, TopologyError
from streamkeep_common.partitioning import KeyHashes
from tests.integration.test_streams import cluster, running, topic, until

__all__ = ["cluster", "topic"]


def test_without_an_address_a_key_of_another_process_raises(cluster, topic):
    crc32, murmur2 = KeyHashes("crc32"), KeyHashes()
    key = next(it for it in (b"%d" % n for n in range(99)) if crc32[it] % 2 != murmur2[it] % 2)
    with Producer(cluster.bootstrap) as producer:
        producer.send(topic, b"row", key=key, partition=crc32[key] % 2)
    apps = [App(topic), App(topic)]
    tables = [app.table(topic, key=str, value=str) for app in apps]

    def answer(table):
        try:
            return table.get(key.decode())
        except (NotOwnerError, NotReadyError, TopologyError) as error:
            return type(error)

    with running(cluster, apps[0]), running(cluster, apps[1]):
        until(lambda: set(map(answer, tables)) == {"row", TopologyError})
