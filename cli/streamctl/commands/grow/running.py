"""Grows a live cluster: reads its state, adds coordinators, moves partitions and checks the result."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from streamctl.cluster import Cluster
from streamctl.commands.grow import updates
from streamctl.commands.grow.planner import check_brokers, is_left_out, joining_coordinators, plan_growth
from streamctl.commands.grow.servers import Servers, Values
from streamctl.commands.grow.survival import PASSING, Remark, weaknesses
from streamctl.commands.partition.pace import Pace
from streamctl.commands.quorum.membership import add_member, wait_until_voter
from streamctl.commands.rebalance.planner import Move
from streamctl.commands.rebalance.proposal import Proposal, propose_rebalance
from streamctl.commands.rebalance.running import carry_out
from streamctl.errors import CommandError, ExitCode
from streamctl.selection.topic_names import matching
from streamctl.text import brokers_text
from streamctl.ui.output import note
from streamkeep import Client, StreamkeepError
from streamkeep._cluster.coordinators import Target
from streamkeep._cluster.metadata_cache import REFRESH_INTERVAL_S
from streamkeep.admin.settings import Settings
from streamkeep_common import methods
from streamkeep_common.errors import NotInitializedError, raise_if_error
from streamkeep_common.findings import listed
from streamkeep_common.limits import MIB
from streamkeep_common.progress import ProgressDeadline
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumRequest, DescribeQuorumResponse

SMALL_BYTES, SMALL_AT_ONCE = 4 * MIB, 32
"""Many small partitions move at a time, because starting and ending a move takes longer than their copy."""

MAX_PASSES = 4
"""Later passes grow the topics that were created during earlier ones. A program may never stop doing so."""

CLIENTS_LEARN_S = REFRESH_INTERVAL_S + 2
"""A running SDK client may know only the old coordinators until it next refreshes its metadata."""

POLL_S = 1.0


@dataclass(frozen=True, slots=True)
class Growth:
    """What is left to do. `joining` has the addresses of the coordinators to add, by id."""

    servers: Servers
    joining: Mapping[int, str]
    proposal: Proposal
    left_out: Sequence[str]


@dataclass(frozen=True, slots=True)
class Verdict:
    """Why the cluster cannot lose a machine yet, if so, and what the user should update."""

    servers: Servers
    problems: Sequence[Remark]
    updates: Sequence[Remark]


async def propose_growth(cluster: Cluster, named: Mapping[int, str], left_out: Sequence[str]) -> Growth:
    """Plan the growth. Raises CommandError if the servers do not allow it, or a topic cannot be left out."""
    topics = await cluster.admin.list_topics()
    matching(left_out, [each.name for each in topics])
    if internal := [each.name for each in topics if each.internal and each.name in left_out]:
        raise CommandError(f"{internal[0]} cannot be left out: internal topics always grow", ExitCode.USAGE)
    servers = await _servers(cluster)
    if servers.cluster.stale or servers.quorum.stale:
        raise CommandError(
            "the coordinators have no quorum, so the cluster cannot grow", ExitCode.UNAVAILABLE
        )
    check_brokers(servers)
    joining = joining_coordinators(servers, named)
    proposal = await _propose_moves(cluster, servers, left_out)
    growing = {each.topic for each in proposal.partitions if each.replica_goal > 1}
    if names := sorted(each for each in growing if is_left_out(each, left_out, is_internal=False)):
        cluster.warn(
            f"Created without a replication factor, and so growing in spite of --except: {listed(names)}. "
            "`streamctl topic alter TOPIC --replication-factor 1` takes that back."
        )
    return Growth(servers, joining, proposal, left_out)


async def _propose_moves(cluster: Cluster, servers: Servers, left_out: Sequence[str]) -> Proposal:
    planner = partial(plan_growth, machines=servers.broker_machines(), left_out=left_out)
    proposal = await propose_rebalance(cluster, planner)
    involved = {broker for each in proposal.moves for broker in each.target}
    if silent := sorted(each for each in involved if not proposal.room.knows(each)):
        raise CommandError(
            f"the disks of {brokers_text(silent)} could not be checked; see `streamctl cluster health`",
            ExitCode.UNAVAILABLE,
        )
    return proposal


async def check_newcomer(
    client: Client, number: int, address: str, cluster_id: str, *, timeout_s: float
) -> None:
    """Raise CommandError unless the coordinator to which `client` connects is running and can join.

    Finding that out only when it is added could leave two voters, which need both of their machines.
    """
    try:
        answer = await client.coordinators.ask(
            Target.ANY_OR_UNJOINED,
            methods.DESCRIBE_QUORUM,
            DescribeQuorumRequest(),
            timeout_s=timeout_s,
            check=_accept_unjoined,
        )
    except StreamkeepError as error:
        raise CommandError(
            f"coordinator {number} at {address} could not be checked: {error.message.rstrip('.')}. Start it. "
            "If it runs, but does not serve this machine or user, add it with `streamctl quorum add`",
            ExitCode.UNAVAILABLE,
        ) from error
    if (found := answer.cluster_id) not in ("", cluster_id):
        raise CommandError(
            f"coordinator {number} at {address} belongs to another cluster, {found}; a new coordinator must "
            "start with an empty data directory, and without initial_members"
        )


def _accept_unjoined(answer: DescribeQuorumResponse) -> None:
    """Raise any refusal but that of an empty coordinator, which `Admin` would retry until its timeout."""
    with suppress(NotInitializedError):
        raise_if_error(answer.error)


async def grow_cluster(cluster: Cluster, growth: Growth, pace: Pace, *, stall_timeout_s: float) -> list[Move]:
    """Carry out the plan, also for topics that are created meanwhile, and return the moves that were made."""
    await _grow_quorum(cluster, growth, stall_timeout_s)
    clock = cluster.client.clock
    known_at_s = clock.monotonic() + CLIENTS_LEARN_S
    made: list[Move] = []
    for number in range(MAX_PASSES):
        proposal = await _propose_moves(cluster, growth.servers, growth.left_out)
        # Sizes change under traffic, so that a new plan may always find something to balance.
        if number and not proposal.begun and all(len(it.copies) <= len(it.removed) for it in proposal.moves):
            break
        proposal.check(pace.at_once)
        await _move(cluster, proposal, pace, stall_timeout_s)
        made += proposal.moves
    # Even if nothing was left to do: an interrupted run or Helm may just have added the coordinators.
    if (left_s := known_at_s - clock.monotonic()) > 0:
        note(f"Waiting {left_s:.0f} s, until running clients have learned of the new coordinators.")
        await clock.sleep(left_s)
    return made


async def _grow_quorum(cluster: Cluster, growth: Growth, stall_timeout_s: float) -> None:
    learners = [each.coordinator_id for each in growth.servers.quorum.members if not each.voter]
    for number in (*learners, *growth.joining):
        if number in growth.joining:
            await add_member(cluster, number, growth.joining[number])
        await wait_until_voter(cluster, number, stall_timeout_s=stall_timeout_s)
        note(f"Coordinator {number} has caught up and is now a voter.")


async def _move(cluster: Cluster, proposal: Proposal, pace: Pace, stall_timeout_s: float) -> None:
    """Finish the moves in progress, and then move the small partitions, and last the large ones."""
    small = [each for each in proposal.moves if each.partition.size_bytes < SMALL_BYTES]
    large = [each for each in proposal.moves if each.partition.size_bytes >= SMALL_BYTES]
    for stage, its_pace in (
        (replace(proposal, moves=()), pace),
        (replace(proposal, moves=small, begun={}), pace._replace(at_once=SMALL_AT_ONCE)),
        (replace(proposal, moves=large, begun={}), pace),
    ):
        if stage.moves or stage.begun:
            await carry_out(cluster, stage, its_pace, stall_timeout_s=stall_timeout_s)


async def judge(cluster: Cluster, left_out: Sequence[str], *, timeout_s: float) -> Verdict:
    """Check that any one machine can be lost. Replicas and voters get `timeout_s` to catch up."""
    admin, deadline = cluster.admin, ProgressDeadline(timeout_s, cluster.client.clock)
    while True:
        servers, topics = await _servers(cluster), await admin.describe_topics()
        problems = list(weaknesses(servers, topics, left_out))
        is_outdated = problems and (await admin.describe_cluster()).partitions != servers.cluster.partitions
        if deadline.has_passed or not (is_outdated or any(each.code in PASSING for each in problems)):
            break
        await asyncio.sleep(POLL_S)
    default_min_isr = int((await admin.describe_topic_settings())["min_insync_replicas"].value)
    dirs = await admin.describe_all_log_dirs(list(servers.broker_settings))
    outdated = [
        *updates.of_hosts(servers, dirs.succeeded),
        *updates.of_racks(servers),
        *updates.of_settings(servers),
        *updates.of_topics(topics, left_out, default_min_isr),
        *updates.of_clients(servers),
    ]
    return Verdict(servers, problems, outdated)


async def _servers(cluster: Cluster) -> Servers:
    admin = cluster.admin
    described, quorum = await asyncio.gather(admin.describe_cluster(), cluster.quorum())
    brokers, coordinators = await asyncio.gather(
        admin.describe_settings_of_brokers(each.broker_id for each in described.brokers if not each.fenced),
        admin.describe_settings_of_coordinators(),
    )
    for role, answers in (("broker", brokers), ("coordinator", coordinators)):
        for number, answer in answers.items():
            if isinstance(answer, StreamkeepError):
                if not answer.retriable:
                    raise answer
                cluster.warn(f"The settings of {role} {number} could not be checked: {answer.message}")
    return Servers(described, quorum, _values(brokers.succeeded), _values(coordinators.succeeded))


def _values(answers: Mapping[int, Settings]) -> dict[int, Values]:
    return {number: {name: it.value for name, it in each.items()} for number, each in answers.items()}
