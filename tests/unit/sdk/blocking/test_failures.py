"""Failures reach the thread of a program that uses the blocking SDK, once."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from streamkeep import ConsumerInterceptor
from streamkeep.blocking import Consumer, Producer
from streamkeep.errors import MissingKeyError
from tests.unit.sdk.blocking.world import cluster  # noqa: F401


@pytest.fixture
def compacted(cluster):  # noqa: F811
    return cluster.bootstrap, cluster.topic(settings={"cleanup_policy": "compact"})


def test_flush_and_the_end_of_the_block_each_raise_what_is_unseen(compacted):
    bootstrap, topic = compacted
    with pytest.raises(MissingKeyError, match=r"^2 records "), Producer(bootstrap) as producer:
        producer.send(topic, b"v")
        with pytest.raises(MissingKeyError, match=r"^1 record "):
            producer.flush()
        producer.flush()
        producer.send(topic, b"v")
        producer.send(topic, b"v")
        with pytest.raises(MissingKeyError):
            producer.send_and_wait(topic, b"v")
        with pytest.raises(MissingKeyError):
            producer.send_many(topic, [b"v"] * 3).result()
    producer.close()


@pytest.mark.parametrize("method", ["flush", "close"])
def test_flushing_or_closing_hides_no_other_failure(compacted, method):
    bootstrap, topic = compacted
    with pytest.raises(KeyError, match="1 record ") as raised, Producer(bootstrap) as producer:
        producer.send(topic, b"v")
        try:
            raise KeyError
        finally:
            getattr(producer, method)()
    assert len(raised.value.__notes__) == 1


def test_a_flush_in_a_transaction_raises_but_an_abort_leaves_nothing_to_raise(compacted):
    bootstrap, topic = compacted
    with Producer(bootstrap, transactional_id=topic) as producer:
        with pytest.raises(MissingKeyError), producer.transaction():
            producer.send(topic, b"v")
            producer.flush()
        transaction = producer.begin_transaction()
        producer.send(topic, b"v")
        transaction.abort()
        with producer.transaction():
            producer.send(topic, b"v", key=b"k")
            producer.flush()


def test_a_flush_leaves_a_failure_to_the_thread_that_waits_for_it(compacted, cluster):  # noqa: F811
    bootstrap, topic = compacted
    with Producer(bootstrap) as producer, ThreadPoolExecutor() as threads:
        producer.partitions_for(topic)
        cluster.stop_broker(1)
        delivery = producer.send(topic, b"v")
        flushing, waiting = threads.submit(producer.flush), threads.submit(delivery.result)
        cluster.start_broker(1)
        assert flushing.exception() is None and isinstance(waiting.exception(), MissingKeyError)


class FailsOnce(ConsumerInterceptor):
    def __init__(self):
        self.failed = set()

    def on_consume(self, batch):
        if batch.topic_partition not in self.failed:
            self.failed.add(batch.topic_partition)
            raise KeyError
        return batch


@pytest.mark.parametrize(
    "read",
    [
        lambda consumer: [next(consumer).value],
        lambda consumer: next(consumer.batches()).values,
        lambda consumer: [value for batch in consumer.next_batches() for value in batch.values],
    ],
)
def test_a_failing_consumer_interceptor_skips_no_record(cluster, read):  # noqa: F811
    topic = cluster.topic(partitions=3)
    with Producer(cluster.bootstrap) as producer:
        for partition in range(3):
            producer.send(topic, b"%d" % partition, partition=partition)
    values, errors = [], 0
    with Consumer(cluster.bootstrap, interceptors=[FailsOnce()], idle_timeout_ms=30_000) as consumer:
        consumer.assign(consumer.partitions_for(topic))
        while len(values) < 3 and errors < 4:
            try:
                values += read(consumer)
            except KeyError:
                errors += 1
    assert sorted(values) == [b"0", b"1", b"2"] and errors
