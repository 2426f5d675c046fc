"""A subclass that overrides a producer's methods with the parameters of 0.4.0 keeps working."""

import asyncio

import streamkeep
from streamkeep import blocking


def noting(base):
    class Noting(base):
        def __init__(self, *arguments, **options):
            super().__init__(*arguments, **options)
            self.calls = []

        def send(self, topic, value, *, key=None, headers=None, timestamp_ms=None, partition=None):
            self.calls.append("send")
            return super().send(
                topic, value, key=key, headers=headers, timestamp_ms=timestamp_ms, partition=partition
            )

        def send_nowait(self, topic, value, *, key=None, headers=None, timestamp_ms=None, partition=None):
            self.calls.append("send_nowait")
            return super().send_nowait(
                topic, value, key=key, headers=headers, timestamp_ms=timestamp_ms, partition=partition
            )

        def send_many(self, topic, values, *, keys=None, headers=None, timestamps_ms=None, partition=None):
            self.calls.append("send_many")
            return super().send_many(
                topic, values, keys=keys, headers=headers, timestamps_ms=timestamps_ms, partition=partition
            )

    return Noting


CALLS = ["send", "send", "send", "send_nowait", "send_many"]


def test_the_overrides_of_a_blocking_producer_get_no_newer_argument(cluster):
    cluster.create_topic("blocking")
    with (
        noting(blocking.Producer)(cluster.bootstrap, transactional_id="blocking") as producer,
        producer.transaction() as transaction,
    ):
        producer.send_and_wait("blocking", b"1")
        transaction.send("blocking", b"2", partition=0)
        transaction.send_and_wait("blocking", b"3", partition=0)
        transaction.send_nowait("blocking", b"4")
        transaction.send_many("blocking", [b"5"])
    assert producer.calls == CALLS


def test_the_overrides_of_an_asyncio_producer_get_no_newer_argument(cluster):
    async def send():
        async with (
            noting(streamkeep.Producer)(cluster.bootstrap, transactional_id="asyncio") as producer,
            producer.transaction() as transaction,
        ):
            await producer.send_and_wait("asyncio", b"1")
            await transaction.send("asyncio", b"2", partition=0)
            await transaction.send_and_wait("asyncio", b"3", partition=0)
            transaction.send_nowait("asyncio", b"4")
            await transaction.send_many("asyncio", [b"5"])
        return producer.calls

    cluster.create_topic("asyncio")
    assert asyncio.run(send()) == CALLS
