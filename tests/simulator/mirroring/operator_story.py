"""One seed: an operator, who makes mistakes, moves the writers back and forth while the oracle checks every
status, drill, plan and report. The steps follow each other; `story.py` has the concurrent faults.
"""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial
from unittest.mock import patch

from streamkeep import Acl, Consumer, Producer, QueueConsumer
from streamkeep.mirror import codes
from streamkeep.mirror.catalog import with_retries
from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.failover import failover
from streamkeep.mirror.operations.plans import MirrorOperationError
from streamkeep.mirror.operations.switchover import cancel_switchover
from streamkeep.mirror.operations.switchover import switchover as switchover_once
from streamkeep.mirror.operations.truncation import plan_demotion
from tests.simulator.mirroring import oracle
from tests.simulator.mirroring.oracle import EVENTS, GROUP, JOBS, ORDERS, QUEUE, TABLE, Write, look, warns
from tests.simulator.mirroring.story import shortened
from tests.simulator.mirroring.world import BROKER_SETTINGS
from tests.simulator.regions import Region, Regions
from tests.simulator.seed_run import Result, run_story
from tests.simulator.violation import require
from tests.simulator.whole_cluster import WholeCluster

OUTAGE_S = 24
"""Longer than the retention of EVENTS, and than that of TABLE's tombstones."""
SETTINGS = {
    ORDERS: {},
    EVENTS: {"retention_ms": 20_000},
    TABLE: {"cleanup_policy": "compact", "max_compaction_lag_ms": 400, "delete_retention_ms": 8_000},
    JOBS: {},
}
RULES = [Acl(f"User:{name}", "read", "topic", ORDERS) for name in "ab"]
EPISODES = 4

REQUIRED = (
    "status checked",
    "drill passed",
    "mirror emptied",
    "records expired",
    "second failover",
    "failover undone",
    "forced cancellation",
    "frozen source seen",
    "switchover refused",
    "group moved first",
    "jobs worked",
)


class Stopped(Exception):  # noqa: N818 - it stands for the death of a process
    """Ends a command at one of its steps."""


def stop_at(step):
    def progress(message):
        if message.startswith(step):
            raise Stopped

    return progress


def fail_over(config, _source, destination, **options):
    return failover(destination, config.name, **options)


class Clients:
    """The applications, which tell the oracle what the live cluster acknowledges."""

    def __init__(self, operator):
        self._operator, self._oracle, self._rng = operator, operator.oracle, operator.rng
        self._count = 0

    async def act(self, count=4):
        steps = (self.write, self.write, self.commit, self.work, self.pause, self.grant)
        for step in self._rng.choices(steps, k=count):
            await step()

    async def write(self, topics=oracle.TOPICS, *, deletes=False):
        async with Producer(self._operator.live.client, linger_ms=0) as producer:
            for topic in topics:
                self._count += 1
                key = b"%d" % self._rng.randrange(4) if topic == TABLE else None
                value = None if key and (deletes or self._rng.random() < 0.3) else b"%d" % self._count
                is_later = topic == JOBS and self._rng.random() < 0.3
                time_ms = self._operator.live.client.clock.now_ms() + 1_800_000 * is_later
                sent = await producer.send_and_wait(topic, value, key=key, timestamp_ms=time_ms)
                self._oracle.wrote(Write(topic, sent.offset, key, value))

    async def commit(self):
        """Move the group to any record, as its consumers or a reset would."""
        offset = self._rng.choice(sorted(self._oracle.truth.of(ORDERS))).offset
        await self._operator.live.admin.alter_group_offsets(GROUP, {(ORDERS, 0): offset})
        self._oracle.acknowledge(offset=offset)

    async def work(self):
        live, rejected = self._operator.live, 0
        async with QueueConsumer(live.client, JOBS, queue=QUEUE, delay_ms=0) as queue:
            while jobs := await queue.take(10, timeout_ms=500):
                values, rejects = [each.value for each in jobs], self._rng.random() < 0.3
                await (jobs.reject("bad") if rejects else jobs.ack())
                self._oracle.worked(values)
                rejected += rejects
                self._operator.note("jobs worked")
        if rejected:
            await with_retries(live.client, partial(live.admin.discard_dead_letters, QUEUE))
            self._oracle.acknowledge(discarded=(await live.admin.describe_queue(QUEUE)).redrive_offset)

    async def pause(self):
        admin, is_paused = self._operator.live.admin, not self._oracle.truth.is_paused
        await (admin.pause_queue if is_paused else admin.resume_queue)(QUEUE)
        self._oracle.acknowledge(is_paused=is_paused)

    async def grant(self):
        admin, rule, acls = self._operator.live.admin, self._rng.choice(RULES), self._oracle.truth.acls
        await (admin.remove_acls if rule in acls else admin.add_acls)([rule])
        self._oracle.acknowledge(acls=acls ^ {rule})


async def switchover(*arguments, **options):
    """The first dead letter creates a topic. A switchover that begins just then asks to be run again."""
    try:
        return await switchover_once(*arguments, **options)
    except MirrorOperationError as error:
        if {each.kind for each in error.details} != {codes.MIRROR_TOO_NEW}:
            raise
    return await switchover_once(*arguments, **options)


class Operator:
    """Runs the link from `live` to `spare`, and the commands."""

    def __init__(self, regions):
        self.regions, self.note = regions, regions.simulation.note
        self.rng = regions.simulation.rng("operator")
        self.table_rng = regions.simulation.rng("table")
        self.live, self.spare = regions.east, regions.west
        self.config = replace(regions.config("*", name="dr"), exclude_topics=("local",), acls=True)
        self.oracle = oracle.Oracle(self.now_s)
        self.clients = Clients(self)
        self.link = None

    def now_s(self):
        return self.live.client.clock.now_ms() / 1_000

    @property
    def has_group_moved(self):
        return self.oracle.moved_offset is not None

    async def play(self):
        for topic, settings in SETTINGS.items():
            await self.live.admin.create_topic(topic, partitions=1, settings=settings)
        for region in (self.live, self.spare):
            await region.admin.create_topic("local", partitions=1)
        await self.live.admin.create_queue(QUEUE, JOBS, delay_ms=0)
        for step in (self.clients.write, self.clients.write, self.clients.commit, self.clients.grant):
            await step()
        episodes = (
            *(self.switch_over, self.switch_over, self.fail_over_and_back, self.fail_over_and_back),
            *(self.lose_the_link, self.undo_a_failover, self.interrupt_a_switchover, self.move_the_group),
        )
        for episode in self.rng.choices(episodes, k=EPISODES):
            await self.catch_up()
            await self.clients.act()
            await self.check_status()
            self.note("episode", episode.__name__)
            await episode()
        await self.catch_up()
        await self.run_drill()

    # --- the link and its verdicts ---

    def start_link(self):
        self.link = self.link or self.regions.start_link(self.config)

    async def stop_link(self):
        if self.link is not None:
            await self.regions.stop_link(self.link)
        self.link = None

    async def catch_up(self):
        self.start_link()
        await self.regions.caught_up(self.config)
        await asyncio.sleep(2.5)  # Groups and ACLs follow.

    def reverse(self):
        self.live, self.spare, self.config = self.spare, self.live, self.config.reversed()

    async def cut_version(self):
        return (await self.spare.admin.describe_topic(TABLE)).mirror.last_cut_version

    async def check_status(self):
        cuts, asked_s = await self.cut_version(), self.now_s()
        status = await self.spare.admin.describe_mirror(self.config.name)
        mirror, live = await look(self.spare), await look(self.live)
        if cuts == await self.cut_version():
            accepts_writes = await self.live.state(ORDERS) == "writable"
            self.oracle.check_status(status, asked_s, mirror, live, accepts_writes=accepts_writes)
            self.note("status checked")

    async def run_drill(self):
        if not (await self.regions.operate(drill, self.config, dry_run=True)).findings:
            self.oracle.check_whole(await look(self.spare), await look(self.live), oracle.TRUE_VERDICT)
            self.note("drill passed")

    async def command(self, operation, config, **options):
        with patch("streamkeep.mirror.operations.failback.plan_demotion", wraps=plan_demotion) as deciding:
            plan = await self.regions.operate(operation, config, dry_run=True, **options)
            report = await self.regions.operate(operation, config, **options)
        ends = {(it.args[0].partition, it.args[0].old_compacted_end) for it in deciding.call_args_list}
        compacted = [partition for partition, count in Counter(at for at, _ in ends).items() if count > 1]
        self.note("report", f"{operation.__name__} {report.warnings}")
        oracle.check_plan(plan, report, compacted)
        return report

    async def must_refuse(self, operation, config):
        async def versions():
            return [each.mirror.version for each in await self.live.admin.describe_topics(oracle.TOPICS)]

        before = await versions()
        try:
            await self.regions.operate(operation, config)
        except MirrorOperationError:
            require(await versions() == before, oracle.PLANNED, "a refused command changed the live cluster")
        else:
            require(False, oracle.ANNOUNCED, f"a mistaken {operation.__name__} went ahead")

    async def outage(self):
        """Let records expire, and compaction drop a tombstone."""
        await self.clients.write([EVENTS, TABLE], deletes=True)
        for _ in range(3):
            await asyncio.sleep(OUTAGE_S / 3)
            await self.clients.write([TABLE])

    # --- episodes, each of which leaves one cluster live and the other its mirror ---

    async def switch_over(self):
        if self.rng.random() < 0.4:
            await self.meet_a_busy_group()
        await self.command(switchover, self.config, keep_ahead=self.has_group_moved)
        await self.finish_switchover()

    async def finish_switchover(self):
        found = await look(self.spare)
        self.oracle.check_whole(found, await look(self.live), oracle.WHOLE_STATE)
        await self.stop_link()
        self.reverse()
        self.oracle.begin_term(self.oracle.truth._replace(offset=found.offset))
        await self.clients.act(self.rng.choice((0, 2)))
        await self.clients.grant()
        await self.clients.work()

    async def meet_a_busy_group(self):
        """The group reads another topic in the destination, so it cannot get its offset."""
        async with Consumer(self.spare.client, group=GROUP, idle_timeout_ms=500) as other:
            await other.subscribe("local")
            _ = [each async for each in other]
            await self.clients.write([ORDERS])
            offset = max(self.oracle.truth.of(ORDERS)).offset + 1
            await self.live.admin.alter_group_offsets(GROUP, {(ORDERS, 0): offset})
            self.oracle.acknowledge(offset=offset)
            await self.must_refuse(switchover, self.config)
        self.note("switchover refused")

    async def move_the_group(self):
        await self.clients.write([ORDERS])
        await self.catch_up()
        offset = max(self.oracle.truth.of(ORDERS)).offset + 1
        await self.spare.admin.alter_group_offsets(GROUP, {(ORDERS, 0): offset})
        self.oracle.moved_offset = offset
        self.note("group moved first")
        await self.catch_up()
        await self.check_status()

    async def lose_the_link(self):
        await self.stop_link()
        await self.outage()
        await self.check_status()
        await self.run_drill()
        cuts, deadline_s = await self.cut_version(), self.now_s() + 3
        status = await self.spare.admin.describe_mirror(self.config.name)
        self.start_link()
        while await self.cut_version() == cuts and self.now_s() < deadline_s:
            await asyncio.sleep(0.005)
        if await self.cut_version() != cuts:
            await self.stop_link()
            self.note("mirror emptied")
            is_announced = any(each.topic == TABLE and "empty" in each.detail for each in status.topics)
            require(
                is_announced, oracle.ANNOUNCED, "the status did not say that the link may empty the table"
            )
            await self.check_status()
            if self.rng.random() < 0.5:
                await self.fail_over_and_back()

    async def fail_over(self, uncopied=oracle.TOPICS, **options):
        """Promote the spare cluster, and return the writes that only the old live cluster has."""
        await self.stop_link()
        await self.clients.write(uncopied)
        report = await self.command(fail_over, self.config, **options)
        found = await look(self.spare)
        state = self.oracle.check_failover(report, found, await look(self.live))
        kept = {each.topic_partition.topic: each.kept_offset for each in report.partitions}
        lost = {each for each in self.oracle.truth.writes if each.offset >= kept[each.topic]}
        self.reverse()
        self.oracle.begin_term(state)
        await self.clients.write()
        return lost

    async def fail_back(self, lost, config, **options):
        old = await look(self.spare)
        report = await self.command(failback, config, **options)
        saved = [await self.spare.values(f"{topic}.diverged") or [[]] for topic in oracle.TOPICS]
        self.oracle.check_saved(report, lost, {value for (values,) in saved for value in values}, old)
        if any(each.expired_offsets for each in report.partitions):
            self.note("records expired")
        if lost_grants := [each for each in RULES if warns(report, "never copied", str(each))]:
            await self.spare.admin.remove_acls(lost_grants)
        if warns(report, f"{QUEUE}.dead never reached"):  # It would conflict with the live cluster's own.
            await self.spare.admin.delete_topic(f"{QUEUE}.dead")
        return report

    async def fail_over_and_back(self, **options):
        # Only a table without uncopied records survives a late failback, so that the link can empty it.
        spares_table = self.table_rng.random() < 0.3
        lost = await self.fail_over((ORDERS, EVENTS, JOBS) if spares_table else oracle.TOPICS, **options)
        await self.clients.act(2)
        if spares_table or self.rng.random() < 0.5:
            await self.outage()
        if self.rng.random() < 0.3:
            await self.must_refuse(failback, self.config)
        report = await self.fail_back(lost, self.config.reversed())
        if not options and self.rng.random() < 0.4:
            self.note("second failover")
            await self.fail_over_and_back(keep_all=True)
        else:
            await self.copy_again(report)

    async def copy_again(self, report):
        cuts = await self.cut_version()
        await self.catch_up()
        is_announced = await self.cut_version() == cuts or warns(report, f"{TABLE}-0", "copy")
        require(is_announced, oracle.ANNOUNCED, f"the link emptied the table after {report.warnings}")

    async def undo_a_failover(self):
        await self.command(fail_over, self.config)
        await self.stop_link()
        await self.spare.write(ORDERS, [b"by mistake"])
        await self.clients.act(2)
        stray = {Write(ORDERS, 0, None, b"by mistake")}
        report = await self.fail_back(stray, self.config, keep_source=True)
        self.oracle.moved_offset = None
        self.note("failover undone")
        await self.copy_again(report)

    async def interrupt_a_switchover(self):
        step = self.rng.choice(("making the destination", "turning the source"))
        with suppress(Stopped):
            await self.regions.operate(
                switchover, self.config, keep_ahead=self.has_group_moved, progress=stop_at(step)
            )
        if step.startswith("making"):
            await asyncio.sleep(3)
            await self.check_status()
            self.note("frozen source seen")
        if self.rng.random() < 0.4:
            await self.regions.operate(switchover, self.config, keep_ahead=self.has_group_moved)
            await self.finish_switchover()
            return
        await self.regions.operate(
            lambda config, source, _: cancel_switchover(config, source, None), self.config
        )
        await self.clients.write()
        self.note("forced cancellation")
        if step.startswith("turning"):
            await self.must_refuse(failback, self.config)
            await self.copy_again(await self.fail_back(set(), self.config.reversed()))
        self.oracle.moved_offset = None


async def story(simulation):
    clusters = [
        WholeCluster(simulation, brokers=1, broker_settings=BROKER_SETTINGS, prefix=each)
        for each in ("east-", "west-")
    ]
    await asyncio.gather(*(each.start() for each in clusters))
    async with AsyncExitStack() as stack:
        await Operator(Regions(simulation, *(Region(each, stack) for each in clusters))).play()
    for failure in (failure for each in clusters for failure in each.failures):
        raise failure
    return Result.of(simulation)


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    return run_story(seed, story, shortened=shortened(), keep_trace=keep_trace, has_rows=True)
