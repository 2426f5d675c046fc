"""Drains a broker by moving its replicas to other brokers until none is left."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from streamctl.commands.partition.moves import POLL_S, pause_after_poll
from streamctl.commands.partition.planned import PlannedMove, all_outcomes, planned
from streamctl.errors import CommandError, ExitCode
from streamctl.reports.moves import moves_in_progress
from streamctl.stalls import Stall
from streamctl.text import counted
from streamctl.ui.output import note
from streamctl.ui.progress import progress_bar
from streamkeep_common.errors import from_proto

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo, ReassignmentOutcome


async def find_broker(cluster: Cluster, broker_id: int) -> BrokerInfo:
    """Return the broker's description. Raises CommandError if it does not exist."""
    brokers = (await cluster.admin.describe_cluster()).brokers
    for broker in brokers:
        if broker.broker_id == broker_id:
            return broker
    ids = ", ".join(str(broker.broker_id) for broker in brokers) or "none"
    raise CommandError(f"there is no broker {broker_id}; registered brokers: {ids}", ExitCode.NOT_FOUND)


async def draining_plan(cluster: Cluster, broker_id: int) -> list[PlannedMove]:
    """Return the replica moves that would empty the broker, limited to the first 1000 partitions."""
    return await planned(cluster, await cluster.admin.empty_broker(broker_id, validate_only=True))


async def begin_draining(cluster: Cluster, broker_id: int) -> list[PlannedMove]:
    """Start moving all of the broker's replicas to other brokers."""
    outcomes = await all_outcomes(lambda: cluster.admin.empty_broker(broker_id), validate_only=False)
    return await planned(cluster, outcomes)


async def until_drained(cluster: Cluster, broker_id: int, *, stall_timeout_s: float) -> None:
    """Move replicas off the broker until it has none. On Ctrl-C, tell the user that started moves continue.

    Raises CommandError if a replica has no destination, or if nothing moves for `stall_timeout_s`. Moves that
    have started continue.
    """
    try:
        await _empty(cluster, broker_id, stall_timeout_s=stall_timeout_s)
    except asyncio.CancelledError:
        note(
            f"Broker {broker_id} still gets no new replicas, and moves in progress continue. Run "
            f"this command again to finish, or `streamctl broker undrain {broker_id}` to stop "
            "draining."
        )
        raise


async def _empty(cluster: Cluster, broker_id: int, *, stall_timeout_s: float) -> None:
    stall = Stall(stall_timeout_s)
    left = (await find_broker(cluster, broker_id)).replicas
    with progress_bar("replicas moved away", left) as advance:
        while True:
            began_s = asyncio.get_running_loop().time()
            _check(broker_id, await cluster.admin.empty_broker(broker_id))
            moves = await moves_in_progress(cluster)
            now = (await find_broker(cluster, broker_id)).replicas
            advance(max(left - now, 0))
            left = min(left, now)
            if not now:
                return
            if stall.is_over(now, sum(each.copied_bytes for each in moves)):
                raise CommandError(
                    f"broker {broker_id} still has {counted(now, 'replica')}, and nothing was "
                    f"moved for {stall_timeout_s:.0f} s; `streamctl partition reassignments` "
                    "shows the moves in progress",
                    ExitCode.UNAVAILABLE,
                )
            await pause_after_poll(began_s)


def _check(broker_id: int, outcomes: list[ReassignmentOutcome]) -> None:
    """Raise CommandError if a replica cannot be moved off the broker.

    Retriable errors are ignored, such as the one for a partition that is already being reassigned.
    """
    for outcome in outcomes:
        if outcome.HasField("error") and not (error := from_proto(outcome.error)).retriable:
            raise CommandError(
                f"broker {broker_id} cannot be emptied; {outcome.topic}:{outcome.partition}: {error}"
            )


async def until_fenced(cluster: Cluster, broker_id: int, *, timeout_s: float) -> None:
    """Wait until the broker is fenced, which shows that it has stopped.

    Raises CommandError after `timeout_s`.
    """
    stall = Stall(timeout_s)
    while not (await find_broker(cluster, broker_id)).fenced:
        if stall.is_over():
            raise CommandError(
                f"broker {broker_id} is empty but still running after {timeout_s:.0f} s; stop it, "
                "and run this command again to remove it",
                ExitCode.UNAVAILABLE,
            )
        await asyncio.sleep(POLL_S)
