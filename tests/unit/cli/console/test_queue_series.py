"""The series behind a queue's charts."""

from streamctl.console.queue_series import QueueSeries, series_key
from streamkeep_proto.v1.queues_pb2 import QueueInfo


def poll(series, seconds=5, **fields):
    values = series.add([QueueInfo(queue="q", **fields)], seconds)
    return {line.removeprefix("queue "): value for (line, _), value in values.items()}


def counts(acknowledged, retried=0, lost=0, dead=0):
    return {"acknowledged": acknowledged, "retried": retried, "lost": lost, "dead": dead}


def test_every_unfinished_job_is_in_one_line():
    lines = poll(QueueSeries(), backlog=1, waiting=2, blocked=4, leased=8, dead=16)
    assert (lines["backlog"], lines["waiting"], lines["leased"]) == (1, 6, 8)


def test_counts_that_may_be_too_low_leave_a_gap():
    assert poll(QueueSeries(), backlog=1, is_incomplete=True)["backlog"] is None


def test_outcomes_are_rates_between_two_polls():
    series = QueueSeries()
    assert poll(series, outcomes=counts(100))["acknowledged"] is None
    lines = poll(series, outcomes=counts(150, retried=10, lost=5, dead=5))
    assert (lines["acknowledged"], lines["retried"], lines["dead"]) == (10, 3, 1)


def test_no_rate_is_computed_across_a_new_host_or_an_outage_or_without_counts():
    series = QueueSeries()
    poll(series, outcomes=counts(100))
    assert poll(series, outcomes=counts(7, retried=3))["retried"] is None
    assert series.unknown()[series_key("backlog", "q")] is None
    assert poll(series, outcomes=counts(50, retried=3))["acknowledged"] is None
    assert [poll(series)["acknowledged"] for _ in range(2)] == [None, None]
