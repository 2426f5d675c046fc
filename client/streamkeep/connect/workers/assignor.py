"""Decides, on the leading worker, which worker runs which task.

The assignor keeps no state of its own: it compares the assignments in the control topic with the desired
ones. A new leader can therefore continue where the previous one stopped. If the previous leader still writes
an assignment, the next comparison corrects it. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from streamkeep.connect.control.state import CLEANUP, Assignment, Changes, ControlState, TaskId


def plan(state: ControlState, workers: Collection[str], epoch: int) -> Changes:
    """Return the control topic records that move the assignments towards a balanced state. A task that has to
    move is first revoked, and is reassigned once its worker has stopped it or has left the group.

    `epoch` is the offset up to which the leader has read the control topic, and is stored in each assignment.
    """
    assigned = {
        task: each
        for task, each in state.assignments.items()
        if each.worker in workers and not (each.revoked and state.is_released(task))
    }
    owners = {task: each.worker for task, each in assigned.items() if not each.revoked}
    targets = spread(_wanted(state, assigned), workers, owners)
    changes: Changes = {}
    for task in sorted({*state.assignments, *targets}):
        if task not in assigned:
            changes[task.key("task")] = Assignment(targets[task], epoch) if task in targets else None
        elif task in owners and owners[task] != targets.get(task):
            changes[task.key("task")] = Assignment(owners[task], epoch, revoked=True)
    known = {task for entry in state.entries() for task in entry.tasks}.union(state.assignments)
    return changes | {task.key("status"): None for task in state.reports if task not in known}


def spread(
    tasks: Sequence[TaskId], workers: Collection[str], owners: Mapping[TaskId, str]
) -> dict[TaskId, str]:
    """Assign the tasks to workers so that their task counts differ by at most one, and as few tasks as
    possible move away from their current `owners`.
    """
    loads: dict[str, list[TaskId]] = {worker: [] for worker in sorted(workers)}
    free: list[TaskId] = []
    for task in tasks:
        loads.get(owners.get(task, ""), free).append(task)
    share, extra = divmod(len(tasks), len(loads))
    for rank, load in enumerate(sorted(loads.values(), key=len, reverse=True)):
        while len(load) > share + (rank < extra):
            free.append(load.pop())
    for task in free:
        min(loads.values(), key=len).append(task)
    return {task: worker for worker, load in loads.items() for task in load}


def _wanted(state: ControlState, assigned: Collection[TaskId]) -> list[TaskId]:
    """Return the tasks that workers should run. The cleanup task of a deleted or reset connector is left out
    until that connector's other tasks have ended.
    """
    active = {task.connector_id for task in assigned if task.number != CLEANUP}
    return [
        task
        for entry in state.entries()
        if not entry.runner and entry.wanted != "stopped" and not (entry.needs_cleanup and entry.id in active)
        for task in entry.tasks
    ]
