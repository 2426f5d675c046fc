"""Slow, hung and failing functions hold back only their own records."""

import asyncio
import itertools
import time
from dataclasses import dataclass
from threading import Event

import pytest

from streamkeep import TopicPartition
from streamkeep.blocking import Admin
from streamkeep.streams import App, Process, ProcessingError
from streamkeep.streams.runtime.session import Session
from tests.integration.test_streams import cluster, running, send, topic, until

__all__ = ["cluster", "topic"]


def run_placed(cluster, app):
    """Run to the end of the topic with the application's name, whose keys `send_numbers` has placed."""
    return app.run(cluster.bootstrap, until="end", accept=f"one-partitioner:{app.name}")


def send_numbers(cluster, topic, numbers, partition=0):
    send(
        cluster,
        topic,
        " ".join(map(str, numbers)),
        keys=[b"k%d" % partition] * len(numbers),
        partition=partition,
    )


def written(cluster, topic):
    return [int(each.value) for each in cluster.records(f"{topic}-out")]


def committed(cluster, topic):
    with Admin(cluster.bootstrap) as admin:
        return admin.list_group_offsets([topic]).succeeded[topic][TopicPartition(topic, 0)].offset


def later(function):
    async def call(value):
        await asyncio.sleep(0.001 * (value % 3))
        return function(value)

    return call


def processed(stream, function=int):
    @dataclass
    class Counting(Process):
        seen: int = 0

        def on_record(self, value):
            self.seen += 1
            yield function(value) - value + self.seen - 1

    return stream.process(Counting)


SHAPES = {
    "map": lambda stream, f: stream.map(f),
    "async": lambda stream, f: stream.map_async(later(f)),
    "before async": lambda stream, f: stream.map(f).map_async(later(int)),
    "first of two": lambda stream, f: stream.map_async(later(f)).map_async(later(int)),
    "after async": lambda stream, f: stream.map_async(later(int)).map(f),
    "process": processed,
    "async beside state": lambda stream, f: processed(stream) and stream.map_async(later(f)),
}


@pytest.mark.parametrize("shape", SHAPES)
def test_exactly_the_records_before_a_failed_one_are_committed_with_their_state(cluster, topic, shape):
    poison = {45, 50}
    send_numbers(cluster, topic, range(100))
    app = App(topic, commit_interval="1h")
    SHAPES[shape](app.stream(topic, value=int), lambda value: value // (value not in poison)).to(
        f"{topic}-out"
    )
    with pytest.raises(ProcessingError, match="at offset 45: ZeroDivisionError") as raised:
        run_placed(cluster, app)
    assert isinstance(raised.value.__cause__, ZeroDivisionError)
    assert (committed(cluster, topic), written(cluster, topic)) == (45, list(range(45)))
    poison.clear()
    run_placed(cluster, app)
    assert written(cluster, topic) == list(range(100))


def test_the_error_names_the_first_failed_record_although_a_later_one_failed_sooner(cluster, topic):
    send_numbers(cluster, topic, [1, 1, 1, 1, 0, "garbage", 1])
    app = App(topic)
    app.stream(topic, value=int).map_batches(list).map(lambda value: 1 // value).to(f"{topic}-out")
    with pytest.raises(ProcessingError, match="at offset 4: ZeroDivisionError"):
        app.run(cluster.bootstrap, until="end")
    assert committed(cluster, topic) == 4


def test_a_failure_after_a_repartition_topic_keeps_the_start_of_a_large_batch(cluster, topic):
    send_numbers(cluster, topic, range(1_000))
    app = App(topic, commit_interval="1h")
    keyed = processed(app.stream(topic, value=int).key_by(lambda _value: "k"))
    keyed.map_async(later(lambda value: value // (value != 500))).to(f"{topic}-out")
    with pytest.raises(ProcessingError):
        app.run(cluster.bootstrap, until="end")
    found = written(cluster, topic)
    assert 200 < len(found) <= 500 and found == list(range(len(found)))


def test_a_slow_function_commits_within_a_batch(cluster, topic):
    send_numbers(cluster, topic, range(5_000))
    app = App(topic)
    app.stream(topic, value=int).peek(lambda _value: time.sleep(0.02)).to(f"{topic}-out")
    with running(cluster, app):
        until(lambda: written(cluster, topic))
    assert committed(cluster, topic) == app.metrics().read < 5_000


@pytest.mark.parametrize("before", [lambda stream: stream, processed])
def test_the_partitions_of_a_process_share_the_concurrency(cluster, before):
    topic, active, counts, full = cluster.topic(partitions=6), [], [], asyncio.Event()

    async def call(value):
        active.append(value)
        counts.append(len(active))
        if len(active) == 4:
            full.set()
        await full.wait()
        return active.pop()

    for partition in range(6):
        send_numbers(cluster, topic, [0], partition)
    app = App(topic)
    before(app.stream(topic, value=int)).map_async(call, concurrency=4, timeout="30s").to(f"{topic}-out")
    assert run_placed(cluster, app).written == 6 and max(counts) == 4


def test_a_hung_call_holds_back_only_later_records_of_its_partition_and_ends_with_the_stop_timeout(
    cluster, topic, caplog
):
    hung = {5}

    async def call(value):
        await asyncio.sleep(3_600 if value in hung else 0)
        return value

    send_numbers(cluster, topic, range(10))
    app = App(topic, stop_timeout="100ms")
    app.stream(topic, value=int).map_async(call).to(f"{topic}-out")
    with running(cluster, app):
        until(lambda: len(written(cluster, topic)) == 5)
        send_numbers(cluster, topic, [10], partition=1)
        until(lambda: 10 in written(cluster, topic))
        assert app.metrics().lag == 5
    assert committed(cluster, topic) == 5 and "stop_timeout" in caplog.text
    hung.clear()
    app.run(cluster.bootstrap, until="end")
    assert sorted(written(cluster, topic)) == list(range(11))


@pytest.mark.parametrize("shape", ["map", "async"])
def test_the_stop_timeout_interrupts_a_function_that_blocks_the_main_thread(cluster, topic, shape):
    def block(_value):
        app.stop()
        time.sleep(3_600)

    send_numbers(cluster, topic, [0])
    app = App(topic, stop_timeout="0s", errors="skip")
    SHAPES[shape](app.stream(topic, value=int), block).to(f"{topic}-out")
    assert app.run(cluster.bootstrap).failed == 0
    app = App(topic)
    app.stream(topic, value=int).to(f"{topic}-out")
    assert app.run(cluster.bootstrap, until="end").written == 1


def test_calls_continue_while_a_commit_waits_for_the_cluster(cluster, topic, monkeypatch):
    ticks, has_waited, commit = [], Event(), Session.commit

    async def slow_commit(session, changes):
        before = len(ticks)
        while ticks and not has_waited.is_set():
            await asyncio.sleep(0.01)
            if len(ticks) > before + 3:
                has_waited.set()
        return await commit(session, changes)

    async def call(value):
        while value and not has_waited.is_set():
            ticks.append(await asyncio.sleep(0.01))
        while not ticks:
            await asyncio.sleep(0.01)

    monkeypatch.setattr(Session, "commit", slow_commit)
    send_numbers(cluster, topic, [0, 1])
    app = App(topic)
    app.stream(topic, value=int).map_async(call)
    assert app.run(cluster.bootstrap, until="end").read == 2 and has_waited.is_set()


def test_retries_get_every_record_past_an_unreliable_service(cluster, topic):
    calls = itertools.count(1)
    send_numbers(cluster, topic, range(500))
    app = App(topic)
    unreliable = later(lambda value: value // bool(next(calls) % 50))
    app.stream(topic, value=int).map_async(unreliable, retries=10).to(f"{topic}-out")
    assert app.run(cluster.bootstrap, until="end").retried == 10
    assert written(cluster, topic) == list(range(500))


def test_steps_that_make_one_call_at_a_time_can_share_a_connection(cluster, topic):
    connection = asyncio.Lock()

    async def query(value):
        assert not connection.locked(), "another operation is in progress"
        async with connection:
            return await asyncio.sleep(0.002, value)

    send_numbers(cluster, topic, range(20))
    app = App(topic)
    first = app.stream(topic, value=int).map_async(query, concurrency=1)
    first.map_async(query, concurrency=1).to(f"{topic}-out")
    app.run(cluster.bootstrap, until="end")
    assert written(cluster, topic) == list(range(20))
