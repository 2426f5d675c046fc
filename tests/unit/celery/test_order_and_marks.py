"""The transport's pure parts that decide which task goes next, and which tasks are marked as started."""

import pytest

from streamkeep_celery.marks import Marks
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


def test_only_the_tasks_that_slots_wait_for_are_marked_and_together():
    marks = Marks()
    assert marks.to_mark() == []
    marks.need(1), marks.need(2)
    assert marks.to_mark() == [1, 2] and marks.is_missing(1)
    marks.need(3)
    marks.stored([1, 2])
    marks.need(1)
    assert marks.to_mark() == [3] and not marks.is_missing(1)


def test_only_a_marked_task_that_celery_has_acknowledged_goes_with_the_next_mark():
    marks = Marks()
    marks.need("ran"), marks.need("returned"), marks.need("withdrawn")
    marks.finish("withdrawn", is_acknowledged=False)
    marks.stored(["ran", "returned", "withdrawn"])
    marks.finish("ran", is_acknowledged=True)
    marks.finish("returned", is_acknowledged=False)
    marks.finish("late", is_acknowledged=True)
    assert marks.spent == {"ran"} and marks.to_mark() == []


def test_a_mark_waits_only_for_the_slots_that_have_just_asked_too():
    marks = Marks()
    marks.need(1)
    assert marks.is_gathered()
    marks.need(2), marks.stored([1])
    assert not marks.is_gathered()
    marks.need(3)
    assert marks.is_gathered()
    marks.stored([2, 3]), marks.need(4), marks.stored([4]), marks.need(5)
    assert marks.is_gathered()
