import random
from collections import Counter

import msgspec
from msgspec.structs import replace

from streamkeep.connect.control.state import CLEANUP, ControlState, Entry, Report, TaskId
from streamkeep.connect.settings.definition import Definition
from streamkeep.connect.workers.assignor import plan, spread

ENTRY = Entry(id="1", definition=Definition(name="n", connector="c", processes=2))


def write(state, changes):
    for key, value in changes.items():
        state.apply(key, None if value is None else msgspec.json.encode(value))
    return state


def lead(state, workers, epoch):
    write(state, plan(state, workers, epoch))
    return {task.number: each.worker for task, each in state.assignments.items()}


def release(state, number, epoch):
    write(state, {f"status/1/{number}": Report(worker="a", epoch=epoch, version=0, released=True)})


def test_tasks_are_spread_evenly_with_the_fewest_moves():
    rng = random.Random(1)
    for _ in range(300):
        tasks = [TaskId("1", number) for number in range(rng.randrange(20))]
        workers, owners = "abcd"[: rng.randint(1, 4)], {each: rng.choice("aabcx") for each in tasks}
        targets = spread(tasks, workers, owners)
        before, after = Counter(owners.values()), Counter(targets.values())
        share, extra = divmod(len(tasks), len(workers))
        assert all(after[each] in (share, share + 1) for each in workers)
        may_stay = sum(min(before[each], share) for each in workers)
        may_stay += min(extra, sum(before[each] > share for each in workers))
        assert sum(targets[each] == owners[each] for each in tasks) == may_stay


def test_a_task_moves_only_when_its_worker_has_let_go_or_is_gone():
    state = write(ControlState(), {ENTRY.key: ENTRY})
    assert lead(state, "a", 1) == {0: "a", 1: "a"}
    release(state, 1, epoch=1)
    assert lead(state, "ab", 2) == lead(state, "ab", 3) == {0: "a", 1: "a"}
    release(state, 1, epoch=2)
    assert lead(state, "ab", 4) == {0: "a", 1: "b"}
    assert lead(state, "b", 5) == {0: "b", 1: "b"}
    assert plan(state, "b", 6) == {}


def test_cleanup_waits_for_the_tasks_and_leaves_nothing():
    state = write(ControlState(), {ENTRY.key: ENTRY})
    lead(state, "a", 1)
    lead(write(state, {ENTRY.key: replace(ENTRY, wanted="deleting")}), "a", 2)
    release(state, 0, epoch=2)
    assert lead(state, "a", 3) == {1: "a"}
    release(state, 1, epoch=2)
    assert lead(state, "a", 4) == {CLEANUP: "a"}
    write(state, {"cleaned/1": True})
    assert (lead(state, "b", 5), state.reports, state.entries()) == ({}, {}, [])


def test_a_late_cleanup_spares_a_new_connector_of_the_same_name():
    state = write(ControlState(), {ENTRY.key: replace(ENTRY, id="2"), "cleaned/1": True})
    assert state.entry("n").id == "2"
