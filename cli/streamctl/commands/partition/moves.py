"""Throttles partition reassignments (replica moves), and waits for them to finish."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from streamctl.errors import CommandError, ExitCode
from streamctl.reports.catch_up import Awaited, CatchUp
from streamctl.reports.moves import disk_trouble
from streamctl.text import brokers_text, counted
from streamctl.ui.output import note
from streamctl.ui.progress import show_progress
from streamkeep import StreamkeepError
from streamkeep_common.progress import ProgressDeadline

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.partition.planned import PlannedMove
    from streamctl.invocation import Invocation
    from streamkeep.admin.placement import Reassignment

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
    deadline = ProgressDeadline(stall_timeout_s, cluster.client.clock)
    catch_up = CatchUp(cluster, deadline)

    async def poll() -> list[Reassignment]:
        moves = [it for it in await cluster.admin.list_reassignments(topics) if it.topic_partition in wanted]
        await catch_up.measure(awaited_by(moves))
        return moves

    with show_progress(f"moving {counted(len(wanted), 'partition')}") as report:
        while True:
            began_s = asyncio.get_running_loop().time()
            try:
                moves = await poll()
            except StreamkeepError as error:
                if not error.retriable or deadline.has_passed:
                    raise
                await asyncio.sleep(POLL_S)
                continue
            if not moves:
                return
            catch_up.report(report)
            deadline.observe("moves", -len(moves))
            if deadline.has_passed:
                raise CommandError(
                    await _stalled(cluster, catch_up, moves, stall_timeout_s), ExitCode.UNAVAILABLE
                )
            await pause_after_poll(began_s)


def awaited_by(moves: Iterable[Reassignment]) -> list[Awaited]:
    """Return the replicas that must get in sync for these moves to end."""
    return [
        Awaited(it.topic_partition, each, it.leader, it.rate_bytes)
        for it in moves
        for each in it.target
        if each not in it.isr
    ]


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


async def _stalled(
    cluster: Cluster, catch_up: CatchUp, left: Sequence[Reassignment], stall_timeout_s: float
) -> str:
    first = left[0]
    if not first.leader:
        holders = [broker for broker in (*first.target, *first.removing) if broker not in first.adding]
        why = f"has no leader; its records are on {brokers_text(holders)}, one of which must be started"
    elif awaited := awaited_by([first]):
        why = await catch_up.explain(awaited)
    else:
        why = "is copied, but the coordinator has not completed its move"
    why += await disk_trouble(cluster, {each.broker for each in awaited_by(left)})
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
