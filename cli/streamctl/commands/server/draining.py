"""Drains a broker: a rebalance that marks one broker, and moves only its replicas."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING

from streamctl.commands.partition.moves import POLL_S, awaited_by, pause_after_poll
from streamctl.commands.partition.planned import all_outcomes, check_plan, planned
from streamctl.commands.rebalance.proposal import Proposal, propose
from streamctl.commands.rebalance.running import carry_out
from streamctl.commands.rebalance.schedule import MoveTakenOverError
from streamctl.errors import CommandError, ExitCode
from streamctl.reports.catch_up import CatchUp
from streamctl.text import counted
from streamctl.ui.output import note
from streamkeep_common.progress import ProgressDeadline

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.partition.pace import Pace
    from streamkeep_proto.v1.coordinator_pb2 import BrokerInfo


async def find_broker(cluster: Cluster, broker_id: int) -> BrokerInfo:
    """Return the broker's description. Raises CommandError if it does not exist."""
    brokers = (await cluster.admin.describe_cluster()).brokers
    for broker in brokers:
        if broker.broker_id == broker_id:
            return broker
    ids = ", ".join(str(broker.broker_id) for broker in brokers) or "none"
    raise CommandError(f"there is no broker {broker_id}; registered brokers: {ids}", ExitCode.NOT_FOUND)


async def until_drained(
    cluster: Cluster, broker_id: int, proposal: Proposal, pace: Pace, *, stall_timeout_s: float
) -> None:
    """Carry out the plan, and plan again until the broker is empty, because the cluster may change meanwhile.

    Raises CommandError if a replica has no destination or no room, or if nothing moves for `stall_timeout_s`.
    Moves that have started continue.
    """
    deadline = ProgressDeadline(stall_timeout_s, cluster.client.clock)
    catch_up = CatchUp(cluster, deadline)
    try:
        while True:
            with suppress(MoveTakenOverError):
                await carry_out(cluster, proposal, pace, stall_timeout_s=stall_timeout_s)
            began_s = asyncio.get_running_loop().time()
            broker = await find_broker(cluster, broker_id)
            if not broker.replicas:
                return
            if not broker.draining:
                raise CommandError(f"the drain has stopped, because broker {broker_id} was undrained")
            await start_hidden_moves(cluster, broker_id, proposal)
            await catch_up.measure(awaited_by(await cluster.admin.list_reassignments()))
            deadline.observe("replicas", -broker.replicas)
            if deadline.has_passed:
                raise CommandError(
                    f"broker {broker_id} still has {counted(broker.replicas, 'replica')}, and nothing was "
                    f"moved for {stall_timeout_s:.0f} s; `streamctl partition reassignments` shows the moves "
                    "in progress",
                    ExitCode.UNAVAILABLE,
                )
            await pause_after_poll(began_s)
            proposal = await propose(cluster, draining=broker_id)
            proposal.check(pace.at_once)
    except asyncio.CancelledError:
        note(
            f"Broker {broker_id} still gets no new replicas, and moves in progress continue. Run "
            f"this command again to finish, or `streamctl broker undrain {broker_id}` to stop "
            "draining."
        )
        raise


async def start_hidden_moves(cluster: Cluster, broker_id: int, proposal: Proposal) -> None:
    """Let the coordinator move the replicas of topics that the user may not describe, and so cannot plan."""
    if proposal.hidden:
        outcomes = await all_outcomes(lambda: cluster.admin.empty_broker(broker_id), validate_only=False)
        check_plan(await planned(cluster, outcomes), only_final=True)


async def until_fenced(cluster: Cluster, broker_id: int, *, timeout_s: float) -> None:
    """Wait until the broker is fenced, which shows that it has stopped.

    Raises CommandError after `timeout_s`.
    """
    deadline = ProgressDeadline(timeout_s, cluster.client.clock)
    while not (await find_broker(cluster, broker_id)).fenced:
        if deadline.has_passed:
            raise CommandError(
                f"broker {broker_id} is empty but still running after {timeout_s:.0f} s; stop it, "
                "and run this command again to remove it",
                ExitCode.UNAVAILABLE,
            )
        await asyncio.sleep(POLL_S)
