"""Adapts a queue's state to another definition, so that no job is repeated or skipped.

Jobs that the queue has read get no keys. This module performs no I/O.
"""

from __future__ import annotations

from shlex import quote

from streamkeep_broker.groups.queues.dispatcher import Dispatcher, Limits
from streamkeep_broker.groups.queues.state import NO_CURSOR, NO_KEY, WAITING, Cursor, QueueState, Range
from streamkeep_common.errors import GroupLoadingError, GroupNotEmptyError
from streamkeep_common.queues import DEAD_LETTERS, DUE_STEP_MS
from streamkeep_proto.v1.queues_pb2 import DeadLetterEnd, QueueDefinition


def can_become(old: QueueDefinition, new: QueueDefinition) -> bool:
    return old.topic == new.topic and not (old.share_group or new.share_group)


def advice_on_change(name: str, old: QueueDefinition, new: QueueDefinition) -> str:
    """Return one sentence for a client that has asked for another definition than the queue has."""
    if old.share_group or new.share_group:
        return "Use the same definition everywhere, or choose another name for the queue."
    if old.topic != new.topic:
        return (
            f"A queue has one topic, so the jobs of {new.topic} need a queue with another name, which runs "
            "all that the topic holds, from the beginning."
        )
    changed = " ".join(each for each in _options(new) if each not in _options(old))
    return (
        "Use the same definition everywhere, or change the queue and keep its position: stop its workers, "
        f"and run `streamctl queue alter {quote(name)} {changed}`."
    )


def _options(definition: QueueDefinition) -> tuple[str, ...]:
    order = "key" if definition.orders_by_key else "none"
    delay = f"{definition.delay_ms}ms" if definition.HasField("delay_ms") else "none"
    return f"--order {order}", f"--delay {delay}", f"--dead-letters {definition.dead_letters}"


def drop_order(name: str, state: QueueState, dispatcher: Dispatcher) -> None:
    """Store the jobs that wait for their keys, which a queue with key order only implies."""
    if dispatcher.is_rebuilding:
        raise GroupLoadingError(f"queue {name} has not found the jobs that wait for their keys yet")
    if state.records.total() + dispatcher.blocked_count > Limits().records:
        raise GroupNotEmptyError(
            f"queue {name} can have at most {Limits().records} jobs in progress without its order",
            advice="Let its workers finish some first.",
        )
    rows = [each._replace(key=NO_KEY) for each in state if each.key]
    for (partition, _), behind in dispatcher.blocked.items():
        pairs = zip(behind[::2], behind[1::2], strict=True)
        rows += [Range(partition, offset, offset + 1, WAITING, time_ms=due_ms) for offset, due_ms in pairs]
    for row in sorted(rows):
        state.put(row)
    state.header.blocked = 0


def change_delay(state: QueueState, old: QueueDefinition, new: QueueDefinition) -> None:
    """Move the jobs that wait for the old delay to the new one. Retried and postponed ones stay.

    In a queue with a delay, only the times that it has set are multiples of DUE_STEP_MS.
    """
    old_ms, new_ms = (each.delay_ms if each.HasField("delay_ms") else None for each in (old, new))
    if old_ms == new_ms:
        return
    for each in [each for each in state if each.state == WAITING and each.time_ms and not each.failures]:
        if each.partition == DEAD_LETTERS or each.time_ms % DUE_STEP_MS:
            continue
        if old_ms is None:  # It was postponed, and the next change must see that.
            state.put(each._replace(time_ms=each.time_ms + 1))
        elif new_ms is None:
            state.put(each._replace(time_ms=0))
        else:
            earlier_ms = (old_ms - new_ms) // DUE_STEP_MS * DUE_STEP_MS
            state.put(each._replace(time_ms=max(0, each.time_ms - earlier_ms)))


def move_letters(state: QueueState, earlier: DeadLetterEnd) -> None:
    """Forget the dead-letter topic. The queue skips the `earlier` letters of its next one."""
    state.cut(DEAD_LETTERS, 0, Cursor(earlier.offset) if earlier.offset else NO_CURSOR)
    state.header.dead_letters_id = earlier.topic_id if earlier.offset else b""
    state.header.redrive_offset, state.header.letters = earlier.offset, 0
