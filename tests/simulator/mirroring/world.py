"""Two whole clusters at a distance, the processes that run beside them, and their faults."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass

from streamkeep import Client, Consumer, errors
from streamkeep.mirror.link import REQUEST_TIMEOUT_MS, Link, open_source
from tests.simulator import faults
from tests.simulator.mirroring.applications import Applications
from tests.simulator.mirroring.ledger import GROUP, INPUT, OUTPUT, SIDE, TABLE, Ledger, Snapshot
from tests.simulator.mirroring.watch import Watch
from tests.simulator.regions import Region, Regions
from tests.simulator.replication.hosts import FLUSHES_S
from tests.simulator.victim import Victim
from tests.simulator.violation import InvariantError
from tests.simulator.whole_cluster import WholeCluster

FAILOVER, SWITCHOVER = "failover", "switchover"
RETENTION, UNCLEAN, RECREATED = "retention", "unclean election", "recreated topic"

MOVES = {
    (): 1,
    (FAILOVER,): 8,
    (SWITCHOVER,): 3,
    (FAILOVER, SWITCHOVER): 1,
    (SWITCHOVER, FAILOVER): 1,
    (FAILOVER, FAILOVER): 1,
}
BROKER_SETTINGS = {"compaction_check_ms": "400", "retention_check_ms": "500"}
PATIENCE_S = 60
"""How long anything may take that the story waits for. No fault lasts longer than a few seconds."""

PROCESS_FAULTS = (faults.kill, faults.kill, faults.cut_power, faults.stop, faults.slow_cpu)
SERVER_FAULTS = (faults.cut_power, faults.slow_disk, faults.jump_clock, faults.change_clock_rate)
NETWORK_FAULTS = (faults.cut_one_way, faults.cut_both_ways, faults.split, faults.break_connections)


@dataclass(frozen=True)
class Plan:
    """What a seed does. Each move takes the writers to the other cluster; a failover includes a failback."""

    moves: tuple[str, ...]
    hazard: str
    brokers: tuple[int, int]
    coordinators: tuple[int, int]
    link_processes: int
    distance_s: float
    pause_s: float
    input_partitions: int
    deletes_input: bool
    delete_retention_ms: int
    races_points: bool
    """Whether transactions try to commit just when a restore point is being taken."""
    spike_odds: float

    @classmethod
    def draw(cls, rng):
        hazard = rng.choice(("", "", "", "", RETENTION, UNCLEAN, RECREATED))
        east, west = rng.choices(((1, 1), (2, 1), (1, 2), (3, 1), (1, 3)), (9, 1, 3, 1, 1))[0]
        return cls(
            moves=rng.choices(list(MOVES), list(MOVES.values()))[0],
            hazard=hazard,
            brokers=(max(east, 2) if hazard == UNCLEAN else east, west),
            coordinators=rng.choices(((1, 1), (3, 1), (1, 3)), (22, 1, 1))[0],
            link_processes=rng.choice((1, 1, 1, 2)),
            distance_s=rng.choice((0.001, 0.02, 0.05)),
            pause_s=rng.choice((0.2, 0.4, 0.5)),
            input_partitions=rng.choice((1, 1, 2)),
            deletes_input=rng.random() < 0.4,
            delete_retention_ms=rng.choice((500, 60_000)),
            races_points=rng.random() < 0.5,
            spike_odds=rng.choice((0.0, 0.0, 0.003)),
        )

    @property
    def partitions(self):
        return {INPUT: self.input_partitions, OUTPUT: 2, TABLE: 1} | ({SIDE: 1} if self.hazard else {})

    def settings(self, topic):
        compacted = {"cleanup_policy": "compact", "max_compaction_lag_ms": 400}
        side = {"segment_bytes": 4096, "retention_bytes": 4096} if self.hazard == RETENTION else {}
        return {"timestamp_after_max_ms": -1} | {
            TABLE: compacted | {"delete_retention_ms": self.delete_retention_ms},
            SIDE: side | {"min_insync_replicas": 1},
        }.get(topic, {})


class Host(Victim):
    """A host whose process is started by `launch(host)`, which returns the task that must not fail."""

    def __init__(self, world, name, launch):
        super().__init__(world.simulation, name, FLUSHES_S)
        self.task = None
        self._world, self._launch = world, launch

    @property
    def is_serving(self):
        """Whether a server's process has finished starting. The first process is started by the cluster."""
        return self.is_up and (self.task is None or self.task.done())

    def start(self):
        self.task = self._launch(self)
        self.task.add_done_callback(self._world.on_task_done)


class Targets:
    """Some of the world's hosts, as the `FaultyWorld` that the shared faults act on."""

    def __init__(self, world, hosts):
        self.simulation, self.fabric, self.busy = world.simulation, world.fabric, world.busy
        self._hosts = hosts

    def pick(self, rng):
        hosts = [each for each in self._hosts if each.is_up and each.name not in self.busy]
        return rng.choice(hosts) if hosts else None

    def names(self):
        return [each.name for each in self._hosts]

    def sides(self, rng):
        east = [each for each in self.names() if each.startswith("east")]
        if east and len(east) < len(self._hosts) and rng.random() < 0.5:
            return east, [each for each in self.names() if each not in east]
        return faults.shuffled_sides(self.names(), None, rng)


class MirroringWorld:
    """Everything of one seed. `source` is the region that the link copies from at present."""

    def __init__(self, simulation, stack):
        self.simulation, self.fabric = simulation, simulation.fabric
        self.plan = plan = Plan.draw(simulation.rng("plan"))
        self.rng = simulation.rng("story")
        self.failure = simulation.loop.create_future()
        self.busy, self.links, self.programs, self._faults = set(), [], {}, []
        self.ledger = Ledger(has_retention=plan.hazard == RETENTION)
        self.regions = tuple(
            map(self._region, ("east", "west"), plan.coordinators, plan.brokers, [stack] * 2)
        )
        self.source, self.destination = self.regions
        self.config = Regions(simulation, *self.regions).config(*plan.partitions)
        self.watch = Watch(self)
        self.copied_before_election = set()
        self.fabric.weather.spike_odds = plan.spike_odds
        self.fabric.weather.distance_s = lambda one, other: plan.distance_s * (one[:4] != other[:4])

    def _region(self, name, coordinators, brokers, stack):
        cluster = WholeCluster(
            self.simulation,
            coordinators=coordinators,
            brokers=brokers,
            broker_settings=BROKER_SETTINGS,
            prefix=f"{name}-",
        )
        for hosts, start in (
            (cluster.coordinators, cluster.launch_coordinator),
            (cluster.brokers, cluster.launch_broker),
        ):
            for number, host in hosts.items():
                hosts[number] = Host(self, host.name, lambda _, start=start, number=number: start(number))
        region = Region(cluster, stack)
        region.name, region.servers = name, [*cluster.coordinators.values(), *cluster.brokers.values()]
        return region

    def fail(self, error):
        """End the seed with an error that was found outside the story's own task."""
        if not self.failure.done():
            self.failure.set_result(error)

    def on_task_done(self, task):
        if not task.cancelled() and task.exception() is not None:
            self.fail(task.exception())

    def now_s(self):
        return self.simulation.loop.time()

    async def create_topic(self, name):
        with suppress(errors.TopicExistsError):  # An earlier attempt was not answered.
            partitions, settings = self.plan.partitions[name], self.plan.settings(name)
            await self.source.admin.create_topic(name, partitions=partitions, settings=settings)

    # --- processes ---

    def start_process(self, name, work, *regions, request_timeout_ms=30_000):
        """Run `work` on a new host, with a client of each region as its arguments, and return the host."""

        async def run(machine):
            seams = {"network": machine.network, "clock": machine.clock, "rng": machine.rng}
            addresses = [each.cluster.coordinator_addresses for each in regions]
            clients = [Client(each, request_timeout_ms=request_timeout_ms, **seams) for each in addresses]
            result = await work(*clients)
            for client in clients:
                await client.close()
            return result

        host = Host(self, name, lambda host: (machine := host.boot()).spawn(run(machine)))
        host.start()
        return host

    def start_link(self):
        config = self.config

        async def link(source, destination):
            async with open_source(config, source) as opened:
                await Link(config, opened, destination).run()

        regions = self.source, self.destination
        self.links = [
            self.start_process(
                f"{self.destination.name}-link-{number}",
                link,
                *regions,
                request_timeout_ms=REQUEST_TIMEOUT_MS,
            )
            for number in range(self.plan.link_processes)
        ]

    def begin_term(self, region):
        """Start the two writers in a region. Returns the term, and a function that starts its processor."""
        term = self.ledger.begin_term()
        applications, programs = Applications(self, term), self.programs.setdefault(term, {})

        def start(name, work):
            programs[name] = self.start_process(f"{region.name}-{name}", work, region)

        start("writer", applications.write)
        start("transactor", applications.transact)
        return term, lambda: start(GROUP, applications.process)

    def end_processes(self, hosts):
        """Kill processes for good. No fault may be in progress on them."""
        for host in hosts:
            if host.is_up:
                host.kill()

    def reverse(self):
        self.end_processes(self.links)
        self.source, self.destination, self.config = self.destination, self.source, self.config.reversed()
        self.start_link()

    # --- faults ---

    def trouble(self, count, within_s, *regions, spares_programs=False):
        """Begin `count` faults during the next `within_s` seconds in these regions (default: both).

        The clocks of the link's processes stay right, because the reported lag is measured with them.
        """
        rng = self.simulation.rng(f"faults {self.rng.random()}")
        servers = [host for each in regions or self.regions for host in each.servers]
        programs = [] if spares_programs else [*self.programs[self.ledger.terms[-1]].values()]
        kinds = (
            (PROCESS_FAULTS, servers),
            (PROCESS_FAULTS, self.links),
            (SERVER_FAULTS, servers),
            (NETWORK_FAULTS, servers + self.links),
            ((faults.kill,), programs),
        )
        for choices, hosts in rng.choices(kinds, (3, 3, 2, 4, 1), k=count):
            fault = self._later(rng.uniform(0, within_s), rng.choice(choices), Targets(self, hosts), rng)
            self._faults.append((asyncio.create_task(fault), hosts))
            self._faults[-1][0].add_done_callback(self.on_task_done)

    async def _later(self, delay_s, fault, targets, rng):
        await asyncio.sleep(delay_s)
        await fault(targets, rng)

    def heal(self):
        """End all faults now, and start again the processes that they have killed."""
        self.simulation.note("healed")
        self.fabric.heal()
        for task, hosts in self._faults:
            task.cancel()
            for host in hosts:
                self.mend(host)
        self._faults.clear()

    def mend(self, host):
        self.busy.discard(host.name)
        host.clock_rate = 1.0
        host.mend()
        host.machine.clock.run_at(1.0)
        host.machine.clock.jump(self.source.client.clock.now_ms() - host.machine.clock.now_ms())

    # --- looking ---

    async def patiently(self, attempt):
        """Repeat `attempt()` until it raises neither an SDK error nor an InvariantError, or time is up."""
        deadline_s = self.now_s() + PATIENCE_S
        while True:
            try:
                return await attempt()
            except (errors.StreamkeepError, InvariantError):
                if self.now_s() > deadline_s:
                    raise
            await asyncio.sleep(0.4)

    def partitions(self):
        return [(topic, each) for topic, count in self.plan.partitions.items() for each in range(count)]

    async def offsets(self, region, question, isolation="read_uncommitted"):
        found = await region.admin.list_offsets(
            dict.fromkeys(self.partitions(), question), isolation=isolation
        )
        return {partition: each.offset for partition, each in found.values_or_raise().items()}

    async def group_offsets(self, region):
        with suppress(errors.UnknownGroupError):
            found = (await region.admin.list_group_offsets([GROUP])).values_or_raise()[GROUP]
            return {partition: each.offset for partition, each in found.items()}
        return {}

    async def snapshot(self, region):
        """Read all of a region's topics as a read_committed consumer."""
        records = {each: [] for each in self.partitions()}
        async with Consumer(region.client) as consumer:
            await consumer.assign(dict.fromkeys(records, "earliest"))
            async for record in consumer.records(until=await consumer.end_offsets(records)):
                records[record.topic, record.partition].append(record)
        return Snapshot(records, await self.offsets(region, "earliest"), await self.group_offsets(region))

    async def saved(self, region, topics):
        """Return the values in a region's .diverged topics."""
        existing = [name for each in topics if self.watch.images[region].topic(name := f"{each}.diverged")]
        return {value for each in existing for values in await region.values(each) for value in values}
