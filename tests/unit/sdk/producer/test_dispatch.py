"""What goes to one broker next, and what is forgotten when another one leads."""

from __future__ import annotations

import pytest

from streamkeep.producer.accumulator import PartitionQueue
from streamkeep.producer.dispatch import MAX_BUSY_LINGER_S, Dispatch, Sent
from tests.unit.sdk.producer.test_accumulator import Buffer


def begin_batch(dispatch: Dispatch, queue: PartitionQueue, now_s: float) -> None:
    batch = queue.room_for(10, 0, now_s)
    assert batch is not None
    batch.append(b"x", None, None, 0, 10)
    dispatch.add_open(queue)


def test_open_batches_share_a_request_once_the_oldest_has_lingered() -> None:
    dispatch = Dispatch(linger_s=5.0, request_bytes=1_000, eager_requests=0)
    first, second = Buffer(partitions=2).topic.queues
    begin_batch(dispatch, first, 1.0)
    begin_batch(dispatch, second, 2.0)
    first.close_full()
    begin_batch(dispatch, first, 3.0)
    assert dispatch.next_due_s() == 7.0
    assert dispatch.next_request(6.9) is None
    request = dispatch.next_request(7.0)
    assert request is not None and [sent.queue for sent in request[1]] == [second, first]
    assert dispatch.next_due_s() is None


def send_one(dispatch: Dispatch, queue: PartitionQueue, now_s: float) -> Sent:
    begin_batch(dispatch, queue, now_s - 10)
    _, [sent] = dispatch.next_request(now_s)
    return sent


def linger_of(dispatch: Dispatch, queue: PartitionQueue) -> float:
    begin_batch(dispatch, queue, 0.0)
    return dispatch.next_due_s()


@pytest.mark.parametrize(
    ("round_trips_s", "linger_s"),
    [
        pytest.param([0.3, 0.3], 0.005, id="distant but idle"),
        pytest.param([0.1, 0.19], 0.005, id="a slow flush"),
        pytest.param([0.1, 0.6], 0.2, id="busy"),
        pytest.param([0.1, 19.0], MAX_BUSY_LINGER_S, id="overloaded"),
        pytest.param([0.1, 9.0, 0.1], 0.005, id="recovered"),
    ],
)
def test_batches_linger_longer_while_requests_queue_at_the_broker(round_trips_s, linger_s) -> None:
    dispatch = Dispatch(linger_s=0.005, request_bytes=1_000, eager_requests=0)
    *queues, last = Buffer(partitions=4).topic.queues
    for number, round_trip_s in enumerate(round_trips_s):
        dispatch.measure(send_one(dispatch, queues[number], 10.0 * number), 10.0 * number + round_trip_s)
    assert linger_of(dispatch, last) == pytest.approx(linger_s)


def test_one_slow_partition_does_not_make_the_others_linger() -> None:
    dispatch = Dispatch(linger_s=0.005, request_bytes=1_000, eager_requests=0)
    slow, quick, other = Buffer(partitions=3).topic.queues
    overtaken = send_one(dispatch, slow, 1.0)
    dispatch.measure(send_one(dispatch, quick, 2.0), 2.1)
    dispatch.measure(overtaken, 9.0)
    assert linger_of(dispatch, other) == 0.005


@pytest.mark.parametrize(("idle_s", "linger_s"), [(1.0, 2.0), (60.0, 0.005)])
def test_a_slow_response_is_forgotten_after_an_idle_period(idle_s, linger_s) -> None:
    dispatch = Dispatch(linger_s=0.005, request_bytes=1_000, eager_requests=0)
    *queues, last = Buffer(partitions=4).topic.queues
    for request_id, (sent_s, answered_s) in enumerate([(0.0, 0.1), (1.0, 5.2)], start=1):
        queue = queues.pop()
        send_one(dispatch, queue, sent_s)
        dispatch.measure(dispatch.take_answered(request_id, queue.topic_id, queue.partition), answered_s)
    send_one(dispatch, queues.pop(), 5.2 + idle_s)
    assert linger_of(dispatch, last) == pytest.approx(linger_s)


def test_what_another_broker_leads_now_is_forgotten_while_it_lingers() -> None:
    dispatch = Dispatch(linger_s=5.0, request_bytes=1_000, eager_requests=0)
    queues = Buffer(partitions=3).topic.queues
    for queue in queues:
        begin_batch(dispatch, queue, 1.0)
    for queue in queues:
        dispatch.forget(queue)
    assert dispatch.next_due_s() is None and not dispatch.has_work()
