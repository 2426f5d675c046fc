"""The limit on bulk data shortens the queue ahead of small writes, and leaves a producer most of its rate."""

import math
import random
from collections import deque
from statistics import mean

import pytest

from streamkeep_broker.streaming.bulk_limit import BulkLimit, InFlight
from streamkeep_broker.streaming.full_rate import VALID_S
from streamkeep_broker.streaming.turns import REMEMBERED_S
from streamkeep_common.limits import KIB
from tests.support.clock import ManualClock

REQUEST_BYTES = 256 * KIB
IN_FLIGHT = 40
STEP_S = 0.002


class Broker:
    """A bulk producer's requests queue for `work_s` of the loop each, and then wait for `round_trip_s`."""

    def __init__(self, *, work_s=STEP_S, round_trip_s=0.004, other_share=0.0):
        self.work_s, self.round_trip_s, self.other_share = work_s, round_trip_s, other_share
        self.offered_per_s, self.noise = math.inf, 0.0
        self.clock, self._rng = ManualClock(), random.Random(1)
        self._busy_s = self._worked_until_s = 0.0
        self.backlog = 0.0
        limit = BulkLimit(self.clock, lambda: self._busy_s)
        self.bulk, self.small = InFlight(limit), InFlight(limit)
        self.writer = None
        self._sent = deque()

    def run(self, seconds):
        """Return the requests a second and their mean latency."""
        latencies_s = []
        for _ in range(round(seconds / STEP_S)):
            now_s = self.clock.now_s = self.clock.now_s + STEP_S
            self._busy_s += self.other_share * STEP_S
            self.backlog += self.offered_per_s * STEP_S
            if self.writer is not None:
                self.writer.appended(now_s, 100)
            while self._sent and self._sent[0][1] <= now_s:
                arrived_s, _ = self._sent.popleft()
                latencies_s.append(now_s - arrived_s)
                self._busy_s += self.work_s
                self.bulk.answered(arrived_s, now_s)
            while self.backlog >= 1 and len(self._sent) < IN_FLIGHT and not self.bulk.must_give_way():
                self._send(now_s + len(self._sent) * 1e-9)
        return len(latencies_s) / seconds, mean(latencies_s or [0])

    def _send(self, now_s):
        self.backlog -= 1
        self._worked_until_s = max(self._worked_until_s, now_s) + self.work_s
        waits_s = self.round_trip_s * (1 + self._rng.uniform(0, self.noise))
        self._sent.append((now_s, self._worked_until_s + waits_s))
        self.bulk.appended(now_s, REQUEST_BYTES)

    def trickle(self):
        self.writer = self.small


@pytest.mark.parametrize("other_share", [0, 1])
def test_a_producer_that_fills_the_loop_gives_way_only_while_small_writes_arrive(other_share):
    broker = Broker(other_share=other_share)
    broker.run(1)
    full_rate, queued_s = broker.run(1)
    broker.trickle()
    broker.run(1)
    rate, latency_s = broker.run(5)
    assert latency_s < queued_s / 5
    assert rate > 0.78 * full_rate
    broker.writer = None
    broker.run(REMEMBERED_S + 0.2)
    assert broker.run(1)[1] > 0.95 * queued_s


def test_a_broker_with_time_to_spare_limits_nothing():
    broker = Broker(work_s=0.0005, round_trip_s=0.05)
    broker.run(1)
    alone = broker.run(2)
    broker.trickle()
    assert broker.run(2) == pytest.approx(alone, rel=0.03)


def test_bulk_producers_give_way_neither_to_their_own_small_requests_nor_to_each_other():
    broker = Broker()
    broker.run(1)
    alone = broker.run(1)
    broker.writer = broker.bulk
    assert broker.run(1) == pytest.approx(alone, rel=0.03)
    broker.small.appended(broker.clock.now_s, REQUEST_BYTES)
    broker.trickle()
    assert broker.run(0.9) == pytest.approx(alone, rel=0.03)


@pytest.mark.parametrize("other_share", [0.7, 1])
@pytest.mark.parametrize("round_trip_s", [0.02, 0.3])
@pytest.mark.parametrize("noise", [0, 1])
def test_other_work_on_the_loop_leaves_a_producer_most_of_its_rate(other_share, round_trip_s, noise):
    broker = Broker(work_s=0.0001, round_trip_s=round_trip_s, other_share=other_share)
    broker.noise = noise
    full_rate, _ = broker.run(6)
    broker.trickle()
    assert broker.run(6)[0] > 0.8 * full_rate


@pytest.mark.parametrize("noise", [0, 1])
def test_a_steady_producer_does_not_fall_behind_and_can_speed_up(noise):
    broker = Broker(work_s=0.0001, round_trip_s=0.03, other_share=1)
    broker.offered_per_s, broker.noise = 100, noise
    broker.trickle()
    for _ in range(20):
        broker.run(0.5)
        assert broker.backlog < 0.2 * broker.offered_per_s
    broker.offered_per_s = 500
    assert broker.run(2)[0] > 0.9 * broker.offered_per_s


def test_a_stall_does_not_pass_for_the_full_rate():
    broker = Broker(work_s=0.0001, round_trip_s=0.02, other_share=1)
    full_rate, _ = broker.run(1)
    broker.round_trip_s = 1
    broker.run(0.5)
    broker.round_trip_s = 0.02
    broker.trickle()
    broker.run(1)
    assert broker.run(3)[0] > 0.8 * full_rate


def test_a_full_rate_from_slow_times_expires():
    broker = Broker(work_s=0.02, round_trip_s=0.05, other_share=1)
    broker.trickle()
    broker.run(12)
    broker.work_s = 0.0001
    broker.run(VALID_S + 2)
    assert broker.run(2)[0] > 0.8 * IN_FLIGHT / broker.round_trip_s
