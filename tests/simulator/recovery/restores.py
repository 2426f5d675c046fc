"""One seed: a cluster is used, and its directories are then lost or replaced by older copies, several times.

After each disaster the operator does what the runbook says or, if the coordinators alone were restored, first
tries to start the cluster as it is.
"""

import asyncio
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import patch

from streamkeep import Admin, Producer, Quota
from streamkeep.errors import MetadataRolledBackError
from streamkeep_broker.log.directories.inventory import take_inventory
from streamkeep_broker.services.producers import ProducersService
from streamkeep_common import topics
from streamkeep_coordinator.metadata import internal_topics, rebuild
from streamkeep_coordinator.storage.force import recover_by_force
from streamkeep_coordinator.storage.rebuilt import write_rebuilt
from tests.simulator.clock import EPOCH_MS
from tests.simulator.recovery.copies import restore, take_copy
from tests.simulator.recovery.world import World
from tests.simulator.seed_run import Result, run_story
from tests.simulator.violation import require
from tests.simulator.whole_cluster import DATA

ISSUED_ONCE = "no producer id or epoch is issued twice"
NAMES_COMMAND = "a broker that refuses to run names the recovery command"
DELETES = "a deleted topic leaves no files"

DISASTERS = 2
STEPS = (2, 6)

REQUIRED = (
    *("refused: shorter", "refused: diverged", "refused while running", "recovered under running brokers"),
    *("topic lost by a recovery", "cold restore", "same backup again", "snapshots restored", "rebuilt"),
    *("records deleted before a power cut", "topic deleted behind a broker", "replica left behind"),
    "transaction",
)
"""Over a hundred seeds none of these may be zero."""


class RestoresWorld(World):
    def __init__(self, simulation):
        rng = simulation.rng("shape")
        settings = {"snapshot_entries": rng.choice(("10", "10000"))}
        super().__init__(simulation, coordinators=rng.choice((1, 1, 3)), coordinator_settings=settings)
        self.orphaned = []
        """The records of the topics that a recovery has lost."""
        self.issued = []

    async def play(self):
        await self.start()
        await self.create_topic()
        for _ in range(DISASTERS):
            await self.use()
            await self.rng.choices(
                (
                    self.restore_coordinators,
                    self.restore_cold,
                    self.restore_snapshots,
                    self.lose_coordinators,
                ),
                (4, 1, 1, 1),
            )[0]()
            await self.check()
        await self.stop_all(self.cluster.brokers.values())
        await self.start()
        await self.check()

    async def check(self):
        """Check what was stored before, and that what is acknowledged from now on is stored too."""
        for topic in self.topics:
            if self.image.topic(topic) is None:
                self.note("topic lost by a recovery")
                lost = [told for key, told in self.told.items() if key[0] == topic]
                self.orphaned += [v for told in lost for at, v in told.records.items() if at >= told.start]
                self.forget(topic)
        self.check_files(self.orphaned)
        if not self.told:
            await self.create_topic()
        await self.write()
        await self.transact()
        require(len(set(self.issued)) == len(self.issued), ISSUED_ONCE, str(self.issued))
        await self.check_records()

    # --- ordinary life ---

    async def use(self):
        steps = (self.create_topic, self.restart, self.transact, self.delete_records, self.delete_topic)
        for _ in range(self.rng.randint(*STEPS)):
            await self.rng.choice(steps)()
            await self.write()

    async def restart(self):
        await self.stop(self.rng.choice(self.hosts))
        await self.start()

    async def transact(self):
        key = self.rng.choice(sorted(self.told))
        async with self.cluster.client() as client, Producer(client, transactional_id="tx") as producer:
            async with producer.transaction() as transaction:
                written = await self.send(transaction, key)
            async with Admin(client) as admin:
                ticket = (await admin.describe_transaction("tx")).record.ticket
        self.issued.append((ticket.producer_id, ticket.producer_epoch))
        self.acknowledged(key, *written)
        self.note("transaction")

    async def delete_records(self):
        key = self.rng.choice(sorted(self.told))
        told = self.told[key]
        start = self.rng.choice([told.start, *(offset + 1 for offset in told.records)])
        async with self.cluster.client() as client, Admin(client) as admin:
            (await admin.delete_records({key: start})).values_or_raise()
        told.start = max(told.start, start)
        for host in self.cluster.brokers.values():
            host.cut_power()
        self.note("records deleted before a power cut")
        await self.start()
        await self.check_records()

    async def delete_topic(self):
        topic, host = await self.create_topic(), self.rng.choice(list(self.cluster.brokers.values()))
        await self.write()
        await self.settle()
        await self.stop(host)
        async with self.cluster.client() as client, Admin(client) as admin:
            await admin.delete_topic(topic)
        self.forget(topic)
        await self.start()
        left = [each for each in host.disk.list_directory(Path(DATA)) if each.startswith(f"{topic}-")]
        require(all(each.endswith(".deleted") for each in left), DELETES, str(left))
        self.note("topic deleted behind a broker")

    async def leave_replica_behind(self):
        """Write while a broker is down, so that metadata from before takes it for an in-sync replica."""
        await self.stop(self.rng.choice(list(self.cluster.brokers.values())))
        await self.write()
        self.note("replica left behind")

    # --- disasters ---

    async def restore_coordinators(self):
        coordinators = [self.cluster.coordinators[each] for each in self.members]
        copies = {host: take_copy(host) for host in coordinators}
        await self.use()
        if self.rng.random() < 0.5:
            await self.leave_replica_behind()
        are_brokers_running = self.rng.random() < 0.4
        await self.stop_all(coordinators if are_brokers_running else self.hosts)
        for host, copy in copies.items():
            restore(host, copy)
        if self.rng.random() < 0.6:
            if not await self.is_refused(grows=not are_brokers_running and self.rng.random() < 0.5):
                return
            self.note("refused while running" if are_brokers_running else "refused at the start")
        elif are_brokers_running:
            self.note("recovered under running brokers")
        await self.recover()

    async def is_refused(self, *, grows):
        """Start the cluster without a recovery. If any broker refuses to run, stop it all again."""
        if grows:
            await self.launch(brokers=False)
            async with self.cluster.client() as client, Admin(client) as admin:
                for number in range(60):
                    await admin.set_quota(Quota(client_id="any", requests_per_s=1000 + number))
        await self.launch()
        await asyncio.sleep(8)
        if not self.cluster.failures:
            await self.write()
            require(len(set(self.issued)) == len(self.issued), ISSUED_ONCE, str(self.issued))
            await self.settle()
            return False
        for error in self.cluster.failures:
            is_named = "streamctl coordinator recover" in str(error)
            require(isinstance(error, MetadataRolledBackError) and is_named, NAMES_COMMAND, repr(error))
            self.note("refused: shorter" if "ends at index" in str(error) else "refused: diverged")
        for host in self.hosts:
            host.kill()
        self.cluster.failures.clear()
        return True

    async def restore_cold(self):
        await self.stop_all(self.hosts)
        copies, told, members = (
            {host: take_copy(host) for host in self.hosts},
            self.ledger_copy(),
            self.members,
        )
        await self.start()
        for again in range(self.rng.choice((1, 2))):
            await self.use()
            latest_epoch = self.image.cluster_epoch
            await self.stop_all(self.hosts)
            for host, copy in copies.items():
                restore(host, copy)
            self.told, self.members = told, members
            told = self.ledger_copy()
            await self.recover(after_epoch=self.rng.choice((0, latest_epoch)))
            self.note("same backup again" if again else "cold restore")

    async def restore_snapshots(self):
        """Restore snapshots of running servers, each from another time. The oldest says what is certain."""
        copies, told = {}, self.ledger_copy()
        for host in self.rng.sample(self.hosts, len(self.hosts)):
            copies[host] = take_copy(host)
            await self.rng.choice((self.create_topic, self.restart, self.transact, self.write))()
        await self.stop_all(self.hosts)
        for host, copy in copies.items():
            restore(host, copy)
        self.told = told
        await self.recover()
        self.note("snapshots restored")

    async def lose_coordinators(self):
        if self.rng.random() < 0.5:
            await self.leave_replica_behind()
        await self.stop_all(self.hosts)
        self.members = self.members[:1]
        host = self.cluster.coordinators[self.members[0]]
        restore(host, {})
        found = rebuild.rebuild(
            [take_inventory(each.disk, Path(DATA)) for each in self.cluster.brokers.values()]
        )
        write_rebuilt(
            host.disk,
            Path(DATA),
            self.rng,
            found.records(),
            cluster_id=found.cluster_id,
            cluster_epoch=found.cluster_epoch,
            coordinator_id=self.members[0],
            address=f"{host.name}:7101",
            now_ms=self._now_ms(),
        )
        await self.start()
        missing = [topic for topic in self.topics if self.image.topic(topic) is None]
        require(not missing, "every topic is rebuilt", str(missing))
        self.note("rebuilt")

    async def recover(self, after_epoch=0):
        self.members = [self.rng.choice(self.members)]
        host = self.cluster.coordinators[self.members[0]]
        recover_by_force(host.disk, Path(DATA), self.rng, now_ms=self._now_ms(), after_epoch=after_epoch)
        await self.start()

    def _now_ms(self):
        return EPOCH_MS + int(self.simulation.loop.time() * 1000)


@contextmanager
def watching_ids(issued):
    rightly = ProducersService.next_id

    async def next_id(self):
        issued.append(producer_id := await rightly(self))
        return producer_id

    with patch.object(ProducersService, "next_id", next_id):
        yield


@contextmanager
def small_internal_topics():
    with ExitStack() as stack:
        for module in (topics, internal_topics, rebuild):
            for name in ("OFFSETS_PARTITIONS", "TRANSACTIONS_PARTITIONS"):
                stack.enter_context(patch.object(module, name, 2))
        yield


async def story(simulation):
    world = RestoresWorld(simulation)
    with watching_ids(world.issued):
        await world.play()
    return Result.of(simulation)


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    return run_story(seed, story, shortened=small_internal_topics(), keep_trace=keep_trace)
