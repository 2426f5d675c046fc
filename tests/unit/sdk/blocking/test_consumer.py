"""Reading from threads: positions, ends, what Ctrl-C leaves behind, and what close ends."""

from __future__ import annotations

import asyncio
import gc
import sys
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from itertools import count
from types import FrameType
from typing import Any

import pytest

from streamkeep.blocking import Admin, Client, Consumer, Producer, handle, loop_call, portal
from streamkeep.blocking.portal import PORTAL
from streamkeep.errors import ClosedError, RecordDecodeError, UnknownPartitionError
from streamkeep.serializers import STR
from streamkeep.testing import Cluster
from tests.unit.sdk.blocking.world import cluster, ctrl_c_when, main_thread_waits

__all__ = ["cluster"]


def filled(cluster: Cluster, records: int, *, partitions: int = 1) -> str:
    """A topic with the numbers up to `records`, in each of its partitions."""
    topic = cluster.topic(partitions=partitions)
    with Producer(cluster.bootstrap) as producer:
        for partition in range(partitions):
            producer.send_many(topic, [b"%d" % number for number in range(records)], partition=partition)
    return topic


def test_records_and_batches_go_on_where_the_other_left_off(cluster: Cluster) -> None:
    topic = filled(cluster, 100)
    with Consumer(cluster.bootstrap) as consumer:
        consumer.assign([(topic, 0)])
        assert consumer.assignment() == [(topic, 0)]
        assert [next(consumer).value for _ in range(10)] == [b"%d" % number for number in range(10)]
        assert consumer.position((topic, 0)) == 10 and consumer.lag((topic, 0)) == 90
        batch = next(consumer.batches())
        assert (batch.offsets[0], batch.values[-1]) == (10, b"99")
        assert consumer.position((topic, 0)) == consumer.high_watermark((topic, 0)) == 100
        consumer.seek((topic, 0), 95)
        assert next(iter(consumer)).offset == 95
        assert consumer.metrics().fetch_buffer_bytes > 0


def test_reading_up_to_an_end_ends(cluster: Cluster) -> None:
    topic = filled(cluster, 50, partitions=2)
    with Consumer(cluster.bootstrap) as consumer:
        topic_partitions = consumer.partitions_for(topic)
        consumer.assign(topic_partitions)
        ends = consumer.end_offsets(topic_partitions)
        assert consumer.beginning_offsets(topic_partitions) == dict.fromkeys(topic_partitions, 0)
        assert consumer.offsets_for_times({topic_partitions[0]: 0}) == {topic_partitions[0]: 0}
        some = list(consumer.records(until={topic_partitions[0]: 20}))
        assert [record.offset for record in some] == list(range(20))
        rest = sum(len(batch) for batch in consumer.batches(until=ends))
        assert rest == 80


def test_iteration_ends_after_so_long_without_a_record_and_goes_on_when_asked_again(cluster: Cluster) -> None:
    topic = filled(cluster, 3)
    with Consumer(cluster.bootstrap, idle_timeout_ms=200) as consumer:
        consumer.assign([(topic, 0)])
        seen: list[int] = []
        while len(seen) < 3:  # a busy machine may be silent for so long
            seen += [record.offset for record in consumer]
        assert seen == [0, 1, 2] and list(consumer) == list(consumer.batches()) == []
        with Producer(cluster.bootstrap) as producer:
            producer.send(topic, b"late").result()
        while not (late := list(consumer.batches())):
            pass
        assert [batch.values for batch in late] == [[b"late"]]


@pytest.mark.parametrize("idle_timeout_ms", [0, -1])
def test_no_time_at_all_is_no_idle_timeout(cluster: Cluster, idle_timeout_ms: int) -> None:
    with pytest.raises(ValueError, match="idle_timeout_ms must be positive"):
        Consumer(cluster.bootstrap, idle_timeout_ms=idle_timeout_ms)


def test_what_is_paused_is_not_handed_out(cluster: Cluster) -> None:
    topic = filled(cluster, 5, partitions=2)
    with Consumer(cluster.bootstrap) as consumer:
        consumer.assign(consumer.partitions_for(topic))
        consumer.pause((topic, 0))
        assert {next(consumer).partition for _ in range(5)} == {1}
        consumer.resume((topic, 0))
        assert [next(consumer).partition for _ in range(5)] == [0] * 5
        with pytest.raises(UnknownPartitionError):
            consumer.pause((topic, 9))


def test_small_batches_cross_over_together_and_positions_stay_those_of_what_was_handed_out(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = cluster.topic(partitions=2)
    with Producer(cluster.bootstrap) as producer:
        for number in range(200):
            producer.send(topic, b"%d" % (number // 2), partition=number % 2).result()
    with Consumer(cluster.bootstrap) as consumer:
        consumer.assign(consumer.partitions_for(topic))
        waits = count()
        arrive = consumer._handoff.arrive

        async def counted() -> bool:
            next(waits)
            return await arrive()

        monkeypatch.setattr(consumer._handoff, "arrive", counted)
        seen = {0: 0, 1: 0}
        for _ in range(100):
            record = next(consumer)
            assert record.offset == seen[record.partition]
            seen[record.partition] += 1
            assert [consumer.position((topic, each)) for each in seen] == list(seen.values())
        consumer.pause((topic, 0))
        assert [next(consumer).offset for _ in range(100 - seen[1])] == list(range(seen[1], 100))
        consumer.resume((topic, 0))
        assert [next(consumer).offset for _ in range(100 - seen[0])] == list(range(seen[0], 100))
        assert next(waits) < 50


def test_ctrl_c_leaves_a_wait_and_skips_nothing(cluster: Cluster) -> None:
    topic = filled(cluster, 3)
    with Consumer(cluster.bootstrap) as consumer, Producer(cluster.bootstrap) as producer:
        consumer.assign([(topic, 0)])
        seen: list[int] = []
        for round_number in range(6):
            end = 3 * (round_number + 1)
            with ctrl_c_when(lambda end=end: len(seen) == end and main_thread_waits()):  # type: ignore[misc]
                if round_number % 3 == 0:
                    seen.extend(record.offset for record in consumer)
                elif round_number % 3 == 1:
                    for batch in consumer.batches():
                        seen.extend(batch.offsets)
                else:
                    seen.extend(record.offset for record in consumer.records(until={(topic, 0): 1_000}))
            producer.send_many(topic, [b"v"] * 3).result()
        assert seen == list(range(18))


def test_what_arrived_when_ctrl_c_struck_is_handed_out_by_whatever_reads_next(cluster: Cluster) -> None:
    topic = filled(cluster, 6)
    with Consumer(cluster.bootstrap) as consumer:
        consumer.assign([(topic, 0)])
        consumer._wait()  # as a wait that is left just when the batch has arrived
        assert consumer._handoff.arrived
        assert consumer.position((topic, 0)) == 0
        consumer._wait()
        assert next(consumer).offset == 0
        consumer._wait()
        assert next(consumer.batches()).offsets[0] == 1
        consumer.seek((topic, 0), 2)
        consumer._wait()
        assert [record.offset for record in consumer.records(until={(topic, 0): 4})] == [2, 3]
        assert next(consumer).offset == 4


def test_what_arrives_after_ctrl_c_has_struck_does_not_come_back_behind_a_seek(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = filled(cluster, 6)
    with Consumer(cluster.bootstrap) as consumer:
        consumer.assign([(topic, 0)])
        consumer._wait()  # so that what is asked for next has been fetched
        consumer.seek((topic, 0), 0)
        consumer._wait()
        consumer._settle()
        gate = threading.Event()
        opening = threading.Thread(target=open_when, args=(gate, main_thread_waits))
        PORTAL.post(gate.wait)

        def strike(work: Callable[[], Coroutine[Any, Any, Any]]) -> None:
            """The wait is left, and the loop hears of that too late."""
            asyncio.run_coroutine_threadsafe(work(), PORTAL._running())
            raise KeyboardInterrupt

        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(PORTAL, "call", strike)
            next(consumer)
        opening.start()
        consumer.seek((topic, 0), 4)
        opening.join()
        assert next(consumer).offset == 4


def test_ctrl_c_on_any_line_of_the_way_to_the_loop_skips_nothing_and_leaves_nothing_behind(
    cluster: Cluster,
) -> None:
    topic = filled(cluster, 1)
    with Consumer(cluster.bootstrap) as consumer:
        consumer.assign([(topic, 0)])
        for line in count(1):
            consumer.seek((topic, 0), 0)
            try:
                with ctrl_c_on_line(line, portal.__file__, handle.__file__, loop_call.__file__):
                    consumer._wait()
                break
            except KeyboardInterrupt:
                assert next(consumer).offset == 0
        gc.collect()  # which tells of coroutines that were made and never run
    assert line > 10, "it struck"


@contextmanager
def ctrl_c_on_line(number: int, *files: str) -> Iterator[None]:
    """Raise KeyboardInterrupt before the line that runs as the `number`th of these files."""
    left = count(number, -1)

    def trace(frame: FrameType, event: str, _: object) -> Any:
        if frame.f_code.co_filename not in files:
            return None
        if event == "line" and next(left) == 1:
            raise KeyboardInterrupt
        return trace

    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(None)


def open_when(gate: threading.Event, condition: Callable[[], bool]) -> None:
    while not condition():
        pass
    gate.set()


def test_what_cannot_be_read_is_raised_once_and_stepped_over(cluster: Cluster) -> None:
    topic = cluster.topic()
    with Producer(cluster.bootstrap) as producer:
        producer.send_many(topic, [b"a", b"\xff", b"c"]).result()
    with Consumer(cluster.bootstrap, value_serializer=STR) as consumer:
        consumer.assign([(topic, 0)])
        seen = [next(consumer).value]
        with pytest.raises(RecordDecodeError):
            next(consumer)
        seen.append(next(consumer).value)
    assert seen == ["a", "c"]


def test_close_from_another_thread_ends_a_wait(cluster: Cluster) -> None:
    topic = filled(cluster, 0)
    consumer = Consumer(cluster.bootstrap)
    consumer.assign([(topic, 0)])
    closing = threading.Thread(target=consumer.close)
    closing.start()
    with pytest.raises(ClosedError):
        next(consumer)
    closing.join()
    with pytest.raises(ClosedError):
        consumer.assignment()


def test_a_client_is_shared_and_its_calls_cross_over(cluster: Cluster) -> None:
    with Client(cluster.bootstrap) as client, Admin(client) as admin, Consumer(client) as consumer:
        topic = cluster.topic(partitions=2)
        assert topic in [each.name for each in admin.list_topics()]
        assert len(consumer.partitions_for(topic)) == len(admin.describe_topic(topic).partitions) == 2


def test_a_forgotten_close_is_said(cluster: Cluster) -> None:
    consumer = Consumer(cluster.bootstrap)
    consumer.assign([(filled(cluster, 1), 0)])
    with pytest.warns(ResourceWarning, match="Consumer object at .* was not closed"):
        del consumer
        gc.collect()


def test_batches_go_on_where_records_left_off(cluster: Cluster) -> None:
    topic = cluster.topic()
    with Producer(cluster.bootstrap) as producer:
        for start in range(0, 30, 10):
            producer.send_many(topic, [b"%d" % number for number in range(start, start + 10)]).result()
    with Consumer(cluster.bootstrap) as consumer:
        consumer.assign([(topic, 0)])
        consumer._wait()  # so that all of it has been fetched
        consumer.seek((topic, 0), 0)
        assert next(consumer).offset == 0
        read: list[int] = []
        for batch in consumer.batches():
            read += batch.offsets
            if len(read) == 29:
                break
        assert read == list(range(1, 30))
