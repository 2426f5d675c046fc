"""Throttles partition reassignments (replica moves), and waits for them to finish."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from streamctl.errors import CommandError, ExitCode
from streamctl.reports.moves import MoveProgress, disk_trouble, moves_in_progress
from streamctl.stalls import Stall
from streamctl.text import brokers_text, counted
from streamctl.ui.output import note
from streamctl.ui.progress import progress_bar

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.partition.planned import PlannedMove
    from streamctl.invocation import Invocation

POLL_S = 0.5
"""The minimum interval between two polls of the reassignments in progress."""

PAUSE_RATIO = 9
"""The ratio of the pause after a poll to the time that the poll took. It limits the load on a large cluster.
"""


async def until_moved(
    cluster: Cluster, partitions: Iterable[tuple[str, int]], *, stall_timeout_s: float
) -> None:
    """Wait until none of the partitions is being moved.

    Raises CommandError if nothing is copied for `stall_timeout_s`. The moves themselves continue.
    """
    wanted = set(partitions)
    topics = sorted({topic for topic, _ in wanted})
    stall = Stall(stall_timeout_s)
    left = len(wanted)
    with progress_bar("partitions moved", len(wanted)) as advance:
        while True:
            began_s = asyncio.get_running_loop().time()
            moves = await moves_in_progress(cluster, topics)
            moves = [each for each in moves if each.move.topic_partition in wanted]
            advance(left - len(moves))
            left = len(moves)
            if not moves:
                return
            if stall.is_over(left, sum(each.copied_bytes for each in moves)):
                raise CommandError(await _stalled(cluster, moves, stall_timeout_s), ExitCode.UNAVAILABLE)
            await pause_after_poll(began_s)


async def pause_after_poll(began_s: float) -> None:
    """Sleep until the next poll is due. `began_s` is the event loop time at which the last one began."""
    await asyncio.sleep(max(POLL_S, PAUSE_RATIO * (asyncio.get_running_loop().time() - began_s)))


async def until_all_moved(
    invocation: Invocation,
    cluster: Cluster,
    moves: Iterable[PlannedMove],
    *,
    wanted: Iterable[tuple[str, int]] = (),
) -> None:
    """Wait until the reassignments in `moves` are complete, and no partition in `wanted` is still moving.

    The wait fails if there is no progress for --timeout. Ctrl-C ends only the wait.
    """
    begun = {(move.outcome.topic, move.outcome.partition) for move in moves if move.error is None}
    refused = {(move.outcome.topic, move.outcome.partition) for move in moves} - begun
    partitions = begun | (set(wanted) - refused)
    if not partitions:
        return
    try:
        await until_moved(cluster, partitions, stall_timeout_s=invocation.stall_timeout_s)
    except asyncio.CancelledError:
        note(
            "The moves continue. `streamctl partition reassignments` shows them, and `partition "
            "cancel` reverts them."
        )
        raise
    note("All replicas are copied.")


async def _stalled(cluster: Cluster, left: Sequence[MoveProgress], stall_timeout_s: float) -> str:
    first = left[0].move
    waiting = [broker for broker in first.target if broker not in first.isr]
    why = f"is waiting for {brokers_text(waiting)} to catch up"
    if not first.leader:
        holders = [broker for broker in (*first.target, *first.removing) if broker not in first.adding]
        why = f"has no leader; its records are on {brokers_text(holders)}, one of which must be started"
    why += await disk_trouble(
        cluster, {broker for each in left for broker in each.move.target if broker not in each.move.isr}
    )
    return (
        f"nothing was copied for {stall_timeout_s:.0f} s, with {counted(len(left), 'partition')} "
        f"still being moved: {first.topic_partition} {why}. The moves continue; `streamctl "
        "partition reassignments` shows them, and `streamctl partition cancel` reverts them"
    )


async def throttle(cluster: Cluster, topics: Iterable[str], rate: str) -> None:
    """Limit the rate at which lagging replicas of these topics catch up."""
    for topic in topics:
        await cluster.admin.alter_topic_settings(topic, set={"catch_up_rate_bytes": rate})
        note(
            f"Replica catch-up for topic '{topic}' is now limited to {rate} per second per "
            f"partition; `streamctl topic alter {topic} --unset catch_up_rate_bytes` removes the "
            "limit."
        )
