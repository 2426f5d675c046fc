"""Backups of a busy cluster under faults, and a restore of one of them that is killed and run again.

Transaction n writes n to both partitions of `log`, to the compacted `table` and to `scratch`, and commits n
as the offset of the group `g`. Then it deletes the older records of `scratch`, as Streams does with a
repartition topic. Another producer keeps transactions open and aborts them.

Some seeds have only a bucket that is bad for the whole run instead, and restore every backup.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from pathlib import Path

from streamctl.cluster import Cluster
from streamctl.commands.topic.applying import apply_topics
from streamctl.commands.topic.changes import NewTopic
from streamkeep import Consumer, Producer, TopicPartition
from streamkeep.backup import BackupError, apply_retention, create_backup, restore_backup, verify_backup
from streamkeep.backup.tiers import describe_tier
from streamkeep.errors import InvalidReplicationFactorError, StreamkeepError
from streamkeep_common.image.access import Acl
from streamkeep_common.records import decode_batch
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_coordinator.storage.force import recover_by_force
from streamkeep_proto.v1.records_pb2 import LogSegment
from tests.simulator import bad_bucket
from tests.simulator.backups.world import few_partitions, started
from tests.simulator.bucket import BucketFaults
from tests.simulator.recovery.copies import restore, take_copy
from tests.simulator.seed_run import Result, run_story
from tests.simulator.violation import require
from tests.simulator.whole_cluster import DATA

EXACT = "a backup restores its point exactly"
COMPLETES = "a backup completes while records are being deleted"
KEPT = "a restore deletes nothing until the operator applies the retention"
RESUMES = "applications resume in a restored cluster"
ERASED = "a new backup omits the values that compaction has removed"
WHOLE = "a restored cluster has the defaults and the users, and knows its predecessor"
REQUIRED = (
    *("restore killed", "backup killed", "broker killed", "recovered", "disks restored", "object lost"),
    *("rows stored", "erased"),
    *bad_bucket.REQUIRED,
)
FAULTS = BucketFaults(failure=0.05, lost_response=0.05, late=0.03, slow=0.03, late_s=1.0)
KEYS = 3
LEAVER = b"leaver"
OLD_MS = 3_600_000
TOPICS = ("log", "scratch", "table")


@dataclass
class Ledger:
    offsets: dict = field(default_factory=dict)
    """The offsets in `log` of each transaction whose commit was attempted."""
    acknowledged: list = field(default_factory=list)


async def write(world, ledger):
    numbers, client = count(1), world.east.client
    while True:
        with suppress(StreamkeepError):
            async with (
                Producer(client, transactional_id="w") as producer,
                Consumer(client, group="g") as group,
            ):
                await group.assign({("log", 0): "latest"})
                while True:
                    await commit(world, ledger, producer, group, next(numbers))
        await world.sleep(0.2)


async def commit(world, ledger, producer, group, number):
    value = b"%d" % number
    async with producer.transaction() as transaction:
        sent = [await transaction.send("log", value, partition=each) for each in (0, 1)]
        await transaction.send("table", value, key=b"%d" % (number % KEYS))
        scratch = await (await transaction.send("scratch", value))
        transaction.commit_offsets(group, {("log", 0): number})
        ledger.offsets[number] = [(await each).offset for each in sent]
    ledger.acknowledged.append(number)
    with suppress(TimeoutError):  # A backup's lease holds the deletion back.
        async with asyncio.timeout(0.2):
            await world.east.admin.delete_records({("scratch", 0): scratch.offset})
    await world.sleep(0.05)


async def abort(world, rng):
    while True:
        with suppress(StreamkeepError):
            async with Producer(world.east.client, transactional_id="a") as producer:
                transaction = await producer.begin_transaction()
                await (await transaction.send("log", b"-1", partition=rng.randrange(2)))
                await (await transaction.send("table", b"-1", key=b"0"))
                await world.sleep(rng.uniform(0.3, 1))
                await transaction.abort()
        await world.sleep(0.05)


async def run_killed(world, region, work, after_s, event):
    """Run `work(client)` on a machine of its own, and kill it after `after_s`."""
    machine = world.simulation.machine(f"operator-{len(world.simulation.processes)}")
    task = machine.spawn(work(region.cluster.client(machine)))
    await asyncio.wait([task], timeout=after_s)
    if task.done():
        task.result()
    else:
        world.simulation.note(event)
    machine.kill()


async def restart_a_broker(world, region, rng):
    await world.sleep(rng.uniform(0, 0.6))
    number = rng.choice(list(region.cluster.brokers))
    world.simulation.note("broker killed")
    region.cluster.brokers[number].kill()
    await region.cluster.start_broker(number)


async def restore_during_a_restart(world, run_restore, rng):
    """A cluster whose only broker is down refuses new topics, so the operator then repeats the restore."""
    restoring = asyncio.create_task(run_restore(world.west.client))
    restarting = asyncio.create_task(restart_a_broker(world, world.west, rng))
    try:
        await asyncio.gather(restoring, restarting)
    except InvalidReplicationFactorError:
        if len(world.west.cluster.brokers) > 1:
            raise
        world.simulation.note("restore refused")
        await restarting
        await run_restore(world.west.client)


async def back_up(world, ledger, rng):
    """Return a backup, and the last transaction that was acknowledged before it began."""
    await world.sleep(rng.uniform(0.3, 1))
    before, trouble = max(ledger.acknowledged, default=0), rng.randrange(3)
    if trouble == 1:

        def create(client):
            return create_backup(client, world.bucket.open, wait_s=5)

        await run_killed(world, world.east, create, rng.uniform(0, 0.3), "backup killed")
    restarting = asyncio.create_task(
        restart_a_broker(world, world.east, rng) if trouble == 2 else world.sleep(0)
    )
    try:
        return await world.back_up(wait_s=40, users=True), before
    except BackupError as error:
        require(False, COMPLETES, str(error))
    finally:
        await restarting


async def check_records(world, ledger, before):
    west = world.west
    ends = [
        {
            each: at.offset
            for each, at in (await west.admin.list_offsets(partitions, isolation=it))
            .values_or_raise()
            .items()
        }
        for partitions in [dict.fromkeys([("log", 0), ("log", 1), ("table", 0)], "latest")]
        for it in ("read_committed", "read_uncommitted")
    ]
    require(ends[0] == ends[1], EXACT, f"transactions are open: {ends}")
    log = await west.records("log")
    numbers = [int(each.value) for each in log[0]]
    last = max(numbers, default=0)
    require(
        last >= before and -1 not in numbers, EXACT, f"{numbers} lack {before}, or have an aborted record"
    )
    require(
        {each for each in ledger.acknowledged if each <= last} <= set(numbers), EXACT, f"gaps in {numbers}"
    )
    for at, records in enumerate(log):
        found, wanted = (
            [(int(it.value), it.offset) for it in records],
            [(it, ledger.offsets[it][at]) for it in numbers],
        )
        require(found == wanted, EXACT, f"log-{at} has {found} instead of {wanted}")
    table = {
        int(each.key): int(each.value) for each in (await west.records("table"))[0] if each.key != LEAVER
    }
    require(table == {each % KEYS: each for each in numbers}, EXACT, f"the table is {table} after {last}")
    if last:
        scratch = [int(each.value) for each in (await west.records("scratch"))[0]]
        require(scratch[-1:] == [last], EXACT, f"scratch has {scratch} after {last}")
        require(await west.offset("log") == last, EXACT, f"the group is not at {last}")


async def check_erasure(world):
    """Let compaction remove a row that is in the bucket, and look for it in a new backup."""
    await world.east.write("table", [b"-2", None], keys=[LEAVER] * 2)
    await world.back_up(wait_s=40)
    while any(each.value == b"-2" for each in (await world.east.records("table"))[0]):
        await world.sleep(0.5)
    backup = await world.archive().find((await world.back_up(wait_s=40)).name)
    for piece in await backup.pieces(TopicPartition("table", 0)):
        frames = b"".join(each.frames for each in (await backup.read(piece)).chunks)
        for batch in (each for each in LogSegment.FromString(frames).batches if each.record_count):
            require(b"-2" not in decode_batch(batch).values, ERASED, f"{piece.name} has the erased value")
    world.simulation.note("erased")


async def check_resumption(world, ledger):
    for topic in TOPICS:
        old, new = [await each.admin.describe_topic(topic) for each in (world.east, world.west)]
        require(new.mirror.origin_id == old.topic_id, RESUMES, f"{topic} has lost its origin id")
    await world.west.commit("log", b"new")
    record = (await world.west.records("log"))[0][-1]
    is_new = record.offset > max(each[0] for each in ledger.offsets.values())
    require(record.value == b"new" and is_new, RESUMES, f"a new record has the used offset {record.offset}")


async def open_cluster(world):
    """Give the east a default, a user, and its topics other than the table."""
    await world.east.admin.alter_topic_defaults(set={"delete_retention_ms": OLD_MS})
    await world.east.admin.create_user("ann", "a long enough password")
    await world.east.admin.add_acls([Acl("User:ANONYMOUS", "export-users", "cluster")])
    await world.create_topic("log")
    await world.create_topic("scratch", 1)
    await world.create_topic("old", 1, retention_ms=OLD_MS)
    await world.east.write("old", [b"old"] * 3)


async def check_cluster(world, backup):
    default = (await world.west.admin.describe_topic_settings())["delete_retention_ms"].value
    require(default == str(OLD_MS), WHOLE, f"the default is {default}")
    old, new = [(await each.admin.export_users()).users for each in (world.east, world.west)]
    require(bool(old) and new == old, WHOLE, f"the users are {[each.name for each in new]}")
    replaced = [each.backup for each in (await describe_tier(world.west.client)).predecessors]
    require(replaced == [backup.name], WHOLE, f"the cluster was restored from {replaced}")


async def have_an_accident(world, rng):
    """Lose the east's coordinator, its disks' latest state or an object, and follow the procedure."""
    east, kind = world.east, rng.choice(("recovered", "disks restored", "object lost"))
    world.simulation.note(kind)
    if kind == "object lost":
        await world.back_up(wait_s=40)
        del world.bucket.objects[
            rng.choice(sorted(each for each in world.bucket.objects if each.endswith(".log")))
        ]
        await world.sleep(2)  # for listings to catch up
        plan = await east.admin.repair_tier(validate_only=True)
        require(not any(each.offsets for each in plan.details), EXACT, f"records on disk are gone: {plan}")
        await east.admin.repair_tier(plan=plan)
        return
    coordinator = east.cluster.coordinators[1]
    hosts = [coordinator, *east.cluster.brokers.values()]
    copies = [(each, take_copy(each)) for each in (hosts if kind == "disks restored" else hosts[:1])]
    await world.back_up(wait_s=40)
    for each in hosts:
        each.kill()
    await world.sleep(3)  # for late requests and listings
    for each, copy in copies:
        restore(each, copy)
    recover_by_force(coordinator.disk, Path(DATA), rng, now_ms=coordinator.disk.now_ms())
    await east.cluster.start()
    await rng.choice((east.admin.adopt_bucket, east.admin.ignore_bucket))(timeout_ms=120_000)


async def check_retention(world):
    """Deploy the topic `old` again, and let the west's retention see a time at which it has expired."""
    cluster = Cluster(world.west.client, world.west.admin, warn=lambda _: None)
    await apply_topics(cluster, {"old": NewTopic(1, None, {"retention_ms": str(OLD_MS)})})
    for host in world.west.cluster.brokers.values():
        clock = host.machine.component.logs.retention_clock
        clock.now_ms = partial(int, clock.now_ms() + 2 * OLD_MS)
    await world.sleep(2)
    require(await world.west.values("old") == [[b"old"] * 3], KEPT, "restored records have expired")
    require(list(await apply_retention(world.west.client, ["old"])) == ["old"], KEPT, "none was held")


async def story(simulation):
    rng, ledger = simulation.rng("story"), Ledger()
    erases = simulation.rng("erasure").random() < 0.5  # backups then upload the table afresh
    settings = {"compaction_check_ms": "200ms"} if erases else {}
    async with started(simulation, brokers=rng.choice([1, 1, 3]), **settings) as world:
        await open_cluster(world)
        await world.create_topic(
            "table", 1, cleanup_policy="compact", max_compaction_lag_ms=100 if erases else -1
        )
        world.bucket.faults = FAULTS
        writers = [asyncio.create_task(each) for each in (write(world, ledger), abort(world, rng))]
        try:
            backups = [await back_up(world, ledger, rng) for _ in range(2)]
            await world.sleep(0.5)
        finally:
            await cancel_and_wait(*writers)
        for backup, _ in backups:
            problems = (await verify_backup(world.archive(), backup.name)).problems
            require(not problems, EXACT, str(problems))
        if erases:
            await check_erasure(world)
        if rng.random() < 0.5:
            world.bucket.heal()
            await have_an_accident(world, rng)
            backups = [(await world.back_up(wait_s=60, users=True), max(ledger.acknowledged, default=0))]
            world.bucket.faults = FAULTS
        backup, before = rng.choice(backups)

        def run_restore(client):
            return restore_backup(client, world.archive(client=client), backup.name)

        for _ in range(2):
            await run_killed(world, world.west, run_restore, rng.uniform(0, 0.8), "restore killed")
        await restore_during_a_restart(world, run_restore, rng)
        await check_records(world, ledger, before)
        await check_cluster(world, backup)
        await check_resumption(world, ledger)
        await check_retention(world)
    return Result.of(simulation)


async def story_of_a_bad_bucket(simulation):
    numbers, brokers = count(), simulation.rng("story").choice([1, 3])

    async def restored(name, archive, topic):
        copy = f"{topic}-{next(numbers)}"
        await restore_backup(world.west.client, archive, name, topics=[topic], rename_to=copy, skip=0)
        return (await world.west.records(copy))[0]

    async def check(name, archive, rows, clicks):
        table = {each.key: each.value for each in await restored(name, archive, bad_bucket.TABLE)}
        require(rows.items() <= table.items(), EXACT, f"the table of {name} lacks rows, or has older ones")
        stream = [each.value for each in await restored(name, archive, bad_bucket.STREAM)]
        require(stream[: len(clicks)] == clicks, EXACT, f"{name} has {stream} instead of {clicks}")

    async with started(simulation, brokers=brokers, compaction_check_ms="1s") as world:
        await bad_bucket.BadBucket(simulation, world.east.cluster, world.east.client, world.bucket).play(
            check
        )
    return Result.of(simulation)


def run_seed(seed, *, keep_trace=False, has_bad_bucket=None):
    """Raises SeedFailedError. Without `has_bad_bucket`, the seed decides that."""

    async def chosen(simulation):
        is_bad = bad_bucket.is_chosen(simulation) if has_bad_bucket is None else has_bad_bucket
        return await (story_of_a_bad_bucket if is_bad else story)(simulation)

    return run_story(seed, chosen, shortened=few_partitions(), keep_trace=keep_trace, has_rows=True)
