"""One seed: a link copies under faults, and then the writers move to the other cluster once or twice."""

import asyncio
from contextlib import AsyncExitStack, ExitStack, contextmanager
from functools import partial
from unittest.mock import patch

from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.failover import failover
from streamkeep.mirror.operations.switchover import cancel_switchover, switchover
from streamkeep_common import topics
from streamkeep_coordinator.metadata import internal_topics, mirrors
from tests.simulator.groups.story import few_offsets_partitions
from tests.simulator.mirroring import ledger
from tests.simulator.mirroring.commands import Run, operate
from tests.simulator.mirroring.ledger import COPIED, GROUP, INPUT, SIDE, TABLE
from tests.simulator.mirroring.world import (
    FAILOVER,
    PATIENCE_S,
    RECREATED,
    RETENTION,
    UNCLEAN,
    MirroringWorld,
)
from tests.simulator.replication.frames import LogFiles
from tests.simulator.seed_run import Result, run_story, until
from tests.simulator.violation import require

PROGRESS = "the link and the applications recover"

REQUIRED = (
    "rows stored",
    *(
        f"{command} {end}"
        for command in ("switchover", "failover", "failback")
        for end in ("done", "interrupted")
    ),
    "cancellation done",
    "command continued late",
    "failover saved records",
    "failback saved records",
    "hole",
    "point checked",
    "mirror lost records",
    RECREATED,
    "killed",
    "power cut",
    "stopped",
    "split",
    "clock jump",
    "connections broken",
)
"""The events that 100 seeds must include."""


async def story(simulation):
    async with AsyncExitStack() as stack:
        world = MirroringWorld(simulation, stack)
        simulation.note("plan", str(world.plan))
        stack.enter_context(world.watch.watching())
        simulation.loop.after_step = world.watch.after_step
        playing = asyncio.create_task(play(world))
        await asyncio.wait([playing, world.failure], return_when=asyncio.FIRST_COMPLETED)
        for failure in (each for region in world.regions for each in region.cluster.failures):
            raise failure
        if world.failure.done():
            raise world.failure.result()
        playing.result()
    return Result.of(simulation)


async def play(world):
    await asyncio.gather(*(each.cluster.start() for each in world.regions))
    await asyncio.gather(*map(world.create_topic, world.plan.partitions))
    _, start_processor = world.begin_term(world.source)
    start_processor()
    await asyncio.sleep(world.rng.choice((0, 0, 1.5)))
    world.start_link()
    await wait_for_point(world)
    await HAZARDS.get(world.plan.hazard, meet_faults)(world)
    for move in world.plan.moves:
        await (fail_over_and_back if move == FAILOVER else switch_over)(world)
        world.reverse()
        await meet_faults(world, world.rng.choice((0, 1, 2)), 1.0)
    await finish(world)


async def meet_faults(world, count=3, seconds=2.0):
    world.trouble(count, seconds)
    await asyncio.sleep(seconds + world.rng.uniform(0, seconds / 2))
    world.heal()


async def status_of(world):
    return {
        each.topic: each for each in (await world.destination.admin.describe_mirror(world.config.name)).topics
    }


async def wait_for_point(world):
    async def check():
        status = await status_of(world)
        has_point = all(each in status and status[each].lag_s is not None for each in world.plan.partitions)
        require(has_point, PROGRESS, f"no restore point is stored: {status}")

    await world.patiently(check)


# --- what happens to the topic SIDE at the source ---


async def outrun_the_link(world):
    """Stop the link for so long that retention deletes records which the link has not copied."""
    world.end_processes(world.links)
    await meet_faults(world, 1)
    for host in world.links:
        world.mend(host)
    await meet_faults(world, 2, 1.0)


async def elect_uncleanly(world):
    """Make a replica lead that lacks records which the mirror has."""
    source, rng = world.source, world.rng
    replicas = world.watch.images[source].topic(SIDE).partitions[0].replicas
    leader, *followers = (source.cluster.brokers[each] for each in replicas)
    world.end_processes(followers)
    await world.patiently(partial(source.write, SIDE, [None] * rng.randint(1, 4)))
    await asyncio.sleep(rng.uniform(0.3, 1.5))
    (copied,) = await world.destination.values(SIDE)
    leader.kill()
    for host in followers:
        host.start()

    async def elect():
        await source.admin.elect_leaders([(SIDE, 0)], unclean=True)
        require(
            world.watch.images[source].topic(SIDE).partitions[0].leader in replicas[1:], PROGRESS, UNCLEAN
        )

    await world.patiently(elect)
    world.ledger.excuse_side()
    leader.start()
    await meet_faults(world, 2, rng.choice((0.1, 1.5)))
    world.copied_before_election = set(copied) - {None}


async def recreate_topic(world):
    """Check that the mirror of a recreated topic is kept, and then let the link copy the new topic."""
    source, destination, term = world.source, world.destination, world.ledger.terms[-1]
    await source.admin.delete_topic(SIDE)
    await world.patiently(partial(world.create_topic, SIDE))
    world.simulation.note(RECREATED)
    world.ledger.excuse_side()
    old = {each.value for each in term.writes} | {None}
    await meet_faults(world, 2, 1.0)

    async def check_status():
        state = (await status_of(world))[SIDE].state
        require(state == "source-gone", COPIED, f"the mirror of a recreated topic is {state}")

    await world.patiently(check_status)
    (values,) = await world.patiently(partial(destination.values, SIDE))
    require(old >= set(values), COPIED, f"the mirror has records of the recreated topic: {values}")
    await world.patiently(partial(destination.admin.delete_topic, SIDE))


HAZARDS = {RETENTION: outrun_the_link, UNCLEAN: elect_uncleanly, RECREATED: recreate_topic}


# --- moving the writers ---


async def operate_in_trouble(world, name, command, *regions, **options):
    """Run a command while faults may begin in these regions. Returns the reports of its runs."""
    world.trouble(world.rng.choice((0, 0, 1, 2)), 1.0, *regions, spares_programs=True)
    operating = asyncio.create_task(operate(world, name, command, **options))
    await asyncio.wait([operating], timeout=world.rng.uniform(1.5, 4))
    world.heal()
    return await operating


async def switch_over(world):
    """Switch over while writers try both clusters all the time."""
    await wait_for_point(world)
    old = world.programs[world.ledger.terms[-1]]
    world.end_processes([old.pop(GROUP)])
    term, start_processor = world.begin_term(world.destination)

    async def maybe_cancel():
        if world.rng.random() < 0.4:
            await Run(world, "cancellation", partial(cancel_switchover, world.config)).host.task

    await operate_in_trouble(world, "switchover", partial(switchover, world.config), after_kill=maybe_cancel)
    world.end_processes(old.values())
    await pause_writers(world, term)
    world.ledger.check(await world.patiently(partial(world.snapshot, world.destination)), ledger.SWITCHED)
    term.is_ending = False
    for host in world.programs[term].values():
        host.kill()
        host.start()
    start_processor()


async def strike(world):
    """Let a disaster separate the destination from its source, and return the hosts that it has struck."""
    source, rng = world.source, world.rng
    world.trouble(rng.choice((0, 1, 2)), 0.5)
    await asyncio.sleep(rng.uniform(0.3, 1.5))
    world.heal()
    kind = rng.choice(("source destroyed", "link destroyed", "source still copied"))
    world.simulation.note(kind)
    if kind == "source destroyed":
        for host in source.servers:
            host.cut_power()
            await asyncio.sleep(rng.choice((0, 0, 0.05)))
    elif kind == "link destroyed":
        world.end_processes(world.links)
        world.links = []
    await asyncio.sleep(rng.choice((0, 0.3, 1.5)))
    return source.servers if kind == "source destroyed" else []


async def fail_over_and_back(world):
    """Fail over, write in both clusters for a while, and fail back."""
    await wait_for_point(world)
    old, watch, note = world.ledger.terms[-1], world.watch, world.simulation.note
    struck = await strike(world)
    status = await world.patiently(partial(status_of, world))
    lags_s = [each.lag_s for each in status.values() if each.lag_s is not None]  # The others need a warning.
    horizon_s = world.now_s() - max(lags_s) - 0.002
    watch.allows_two_writable = True
    reports = await operate_in_trouble(
        world, "failover", lambda _, destination: failover(destination, world.config.name), world.destination
    )
    await check_failover(world, old, horizon_s, reports)
    _, start_processor = world.begin_term(world.destination)
    start_processor()
    for host in struck:
        world.mend(host)
    await asyncio.sleep(world.rng.uniform(0, 1))
    await operate_in_trouble(world, "failback", partial(failback, world.config))
    watch.allows_two_writable = False
    world.end_processes(world.programs[old].values())
    saved = [
        await world.patiently(partial(world.saved, each, world.plan.partitions)) for each in world.regions
    ]
    for region, values in zip(world.regions, saved, strict=True):
        if values:
            note("failback saved records" if region is world.source else "failover saved records")
    world.ledger.check_saved(old, set.union(*saved))


async def check_failover(world, term, horizon_s, reports):
    """Check the promoted cluster before anything is written to it."""
    region = world.destination
    ends, stable = [
        await world.patiently(partial(world.offsets, region, "latest", each))
        for each in ("read_uncommitted", "read_committed")
    ]
    require(ends == stable, ledger.FAILED_OVER, f"transactions are open: {stable} instead of {ends}")
    # Only a partition that the link had to copy again, or to cut, may fall short of the restore point.
    warnings = " ".join(each for report in reports for each in report.warnings if "does not cover" in each)
    plan = world.plan
    excusable = {TABLE: plan.delete_retention_ms < 1_000, SIDE: plan.hazard in (UNCLEAN, RECREATED)}
    if warnings:
        world.simulation.note("point incomplete", warnings)
    for write in world.ledger.history():
        topic, number = write.partition
        write.is_uncovered |= excusable.get(topic, False) and f"{topic}-{number}" in warnings
    snapshot = await world.patiently(partial(world.snapshot, region))
    world.ledger.check(snapshot, ledger.FAILED_OVER, horizon_s=horizon_s)
    world.ledger.end_term_by_failover(term, snapshot, horizon_s)


# --- the end ---


async def pause_writers(world, term):
    """Let the term's two writers finish what they have begun."""
    term.is_ending = True
    writers = [host for name, host in world.programs[term].items() if name != GROUP]
    await until(lambda: all(each.task.done() for each in writers), PATIENCE_S, PROGRESS)


async def finish(world):
    """Let the processor and the link catch up, and check both clusters."""
    source, destination, term = world.source, world.destination, world.ledger.terms[-1]
    await until(lambda: any(each.acked_s < ledger.NEVER for each in term.writes), PATIENCE_S, PROGRESS)
    await pause_writers(world, term)

    async def check_processed():
        ends, offsets = await world.offsets(source, "latest"), await world.group_offsets(source)
        last = {each.partition: each.offset for each in world.ledger.history() if each.offset is not None}
        behind = [each for each in last if each[0] == INPUT and offsets.get(each, 0) <= last[each]]
        require(not behind, ledger.NEW_PRODUCERS, f"the processor is at {offsets}, not beyond {last}")
        require(
            ends == await world.offsets(source, "latest", "read_committed"), PROGRESS, "open transactions"
        )

    async def check_copied():
        for look in (world.group_offsets, partial(world.offsets, question="latest")):
            theirs, ours = await look(source), await look(destination)
            require(theirs == ours, COPIED, f"the mirror's offsets are {ours}, not {theirs}")
        snapshots = await world.snapshot(source), await world.snapshot(destination)
        ledger.check_same(*snapshots)
        for region in world.regions:
            check_replicas(world, region)
        return snapshots

    await world.patiently(check_processed)
    world.end_processes(world.programs[term].values())
    theirs, ours = await world.patiently(check_copied)
    world.ledger.check(theirs, ledger.NEW_PRODUCERS if world.plan.moves else COPIED)
    world.ledger.check(ours, COPIED)
    await check_cut_was_saved(world, ours)


def check_replicas(world, region):
    """Check on the disks that all replicas have the same batches, except in the compacted topic."""
    for name, number in (each for each in world.partitions() if each[0] != TABLE):
        topic, found = world.watch.images[region].topic(name), []
        for host in (region.cluster.brokers[each] for each in topic.partitions[number].replicas):
            require(host.is_serving, PROGRESS, f"{host.name} has not started")
            log = host.machine.component.partitions.find(topic.topic_id, number).log
            found.append((log.log_start_offset, LogFiles(log, host.disk, None).read_stored()))
        start = max(each for each, _ in found)
        headers = {tuple(each.header for each in log if each.header.base_offset >= start) for _, log in found}
        require(len(headers) == 1, COPIED, f"the replicas of {name}-{number} in {region.name} differ")


async def check_cut_was_saved(world, snapshot):
    """Check that the records which the mirror had before an unclean election still exist somewhere."""
    if missing := world.copied_before_election - snapshot.values():
        world.simulation.note("mirror lost records")
        for region in world.regions:
            missing -= await world.saved(region, [SIDE])
        require(not missing, COPIED, f"{sorted(missing)} were cut from the mirror without being saved")


@contextmanager
def shortened():
    with few_offsets_partitions(), ExitStack() as stack:
        # Producer ids collide, as those that were issued below feature level 10 can.
        stack.enter_context(patch.object(mirrors, "OWN_PRODUCER_IDS", range(1, 2)))
        stack.enter_context(patch(f"{mirrors.__package__}.brokers.MAX_SKIPPED_PRODUCER_IDS", 1))
        for module in (topics, internal_topics):
            stack.enter_context(patch.object(module, "TRANSACTIONS_PARTITIONS", 2))
        yield


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    return run_story(seed, story, shortened=shortened(), keep_trace=keep_trace, has_rows=True)
