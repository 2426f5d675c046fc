"""The transport's pure parts that decide which task goes next, and which tasks are marked as started."""

import random

import pytest

from streamkeep_celery.marks import MAX_AHEAD_S, Marks
from streamkeep_celery.names import Names
from streamkeep_celery.prefetch import COPY_PATIENCE_S, SURPLUS_S, Prefetch
from streamkeep_celery.sides import ENDINGS, Ordering
from streamkeep_common.topics import check_topic_name


@pytest.mark.parametrize(
    ("priority", "step"), [(None, 0), ("x", 0), (-1, 0), (2, 0), (3, 3), ("5", 3), (8, 6), (9, 9), (255, 9)]
)
def test_a_priority_is_rounded_down_to_a_step_as_on_redis(priority, step):
    assert Ordering().ending_for_priority(priority) == (f"--priority-{step}" if step else "")


@pytest.mark.parametrize(
    "options",
    [
        {"priority_steps": 3},
        {"priority_steps": [3, 0]},
        {"priority_steps": "03"},
        {"queue_order_strategy": "x"},
    ],
)
def test_an_order_that_cannot_be_honoured_is_refused(options):
    with pytest.raises(ValueError, match=next(iter(options))):
        Ordering.of(options)


def test_the_longest_queue_has_valid_side_topics():
    for ending in ENDINGS:
        check_topic_name(Names.from_path("p" * 79).of_queue("q" * 150) + ending + ".dead")


def ranked(limit):
    prefetch = Prefetch()
    prefetch.limit, prefetch.is_alone = limit, True
    prefetch.add_queue("high", (0, 0, ""))
    prefetch.add_queue("low", (3, 0, ""))
    prefetch.arrived("low", ["l1", "l2"], 0)
    return prefetch


def test_a_lower_rank_waits_until_the_higher_is_known_to_be_empty():
    prefetch = ranked(9)
    assert prefetch.next_task(0) is None
    prefetch.arrived("high", ["h1"], 0, has_more=True)
    assert [prefetch.next_task(0) for _ in range(2)] == [("high", "h1"), None]
    prefetch.arrived("high", [], 1)
    assert prefetch.next_task(1) == ("low", "l1")


def test_a_lower_rank_waits_for_a_moved_task_but_not_for_ever():
    prefetch = ranked(9)
    prefetch.arrived("high", [], 0, offset=4)
    prefetch.expect("high", 5, 0)
    assert prefetch.next_task(0) is None
    assert prefetch.next_task(COPY_PATIENCE_S) == ("low", "l1")


def test_a_full_worker_still_hears_of_an_urgent_task_and_keeps_its_turn_after_handing_it_back():
    prefetch = ranked(1)
    prefetch.arrived("high", [], 0)
    assert prefetch.next_task(0) == ("low", "l1")
    assert (prefetch.wanted("high", 0), prefetch.wanted("low", 0)) == (1, 0)
    prefetch.arrived("high", ["h1"], 0)
    assert prefetch.surplus("high", SURPLUS_S) == ["h1"]
    prefetch.finished(SURPLUS_S)
    assert prefetch.next_task(SURPLUS_S) is None


def test_the_latest_tasks_are_handed_back():
    prefetch = Prefetch()
    prefetch.limit = 2
    prefetch.add_queue("q")
    prefetch.arrived("q", list(range(5)), 0)
    assert prefetch.surplus("q", SURPLUS_S) == [2, 3, 4]


def begin(marks, task, now_s, slots=1):
    marks.need(task)
    if marks.is_missing(task):
        marks.stored(marks.to_mark(now_s), now_s, now_s)
    marks.begin(task, slots, now_s)


def test_filling_the_slots_marks_no_task_ahead():
    marks = Marks(lambda _task: True)
    marks.add(list(range(32)))
    for task in range(8):
        begin(marks, task, 0, slots=8)
    assert marks.to_mark(0) == [] and marks.check_after_s is None


def test_quick_tasks_are_marked_ahead_until_a_slow_one_comes_but_never_those_with_acks_late():
    marks = Marks(lambda task: task % 2 == 0)
    marks.add(list(range(100)))
    for task in range(0, 20, 2):
        begin(marks, task, 0)
    marks.stored(marks.to_mark(0), 0, 0)
    unmarked = marks.to_unmark(2 * MAX_AHEAD_S)
    assert unmarked and unmarked == list(range(20, 20 + 2 * len(unmarked), 2))
    assert marks.to_mark(2 * MAX_AHEAD_S) == [] and marks.check_after_s is None


@pytest.mark.parametrize("seed", range(20))
def test_no_task_begins_unless_the_cluster_has_its_mark(seed):
    rng, marks, in_cluster, now_s, task = random.Random(seed), Marks(lambda _task: True), set(), 0.0, 0
    marks.add(list(range(1_000)))
    for _ in range(500):
        now_s += rng.choice([0, 0, 0.001, 0.01, 0.3])
        if rng.random() < 0.3:
            in_cluster.difference_update(marks.to_unmark(now_s))
            in_cluster.update(tasks := marks.to_mark(now_s))
            marks.stored(tasks, now_s - 0.005, now_s)
        marks.need(task)
        if not marks.is_missing(task):
            assert task in in_cluster
            marks.begin(task, 1, now_s)
            task += 1
    assert task > 50
