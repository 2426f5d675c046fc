"""One seed: three registry processes per cluster register schemas through faults, while an operator moves
them between two clusters with failovers, failbacks and switchovers.
"""

import asyncio
from contextlib import AsyncExitStack
from itertools import count

from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.failover import failover
from streamkeep.mirror.operations.switchover import switchover
from tests.simulator.recovery.restores import small_internal_topics
from tests.simulator.regions import Region, Regions
from tests.simulator.registry.process import RegistryProcess, avro
from tests.simulator.seed_run import Result, run_story
from tests.simulator.violation import require
from tests.simulator.whole_cluster import WholeCluster

ONE_MEANING = "an id never has two meanings"
KEPT = "an acknowledged schema is found unless a failover has lost it"
ANSWERS = "a valid request succeeds, or fails as unavailable"

PROCESSES = 3
MOVES = 3
JUMP = 100_000

REQUIRED = (
    *("registered", "registry killed", "registry paused", "broker killed", "import jumped"),
    *("failover", "two failovers in a row", "failover of an empty copy", "switchover"),
    *("schema lost", "lost schema restored"),
)
"""Over a hundred seeds none of these may be zero."""


class Site:
    """A cluster and its registry processes."""

    def __init__(self, region, name):
        self.region, self.cluster, self.name = region, region.cluster, name
        self.processes = {}

    def launch(self, number):
        self.processes[number] = RegistryProcess(self.cluster, f"{self.name}-registry-{number}").launch()

    async def start(self):
        for number in range(PROCESSES):
            if number not in self.processes:
                self.launch(number)
        while not all(each.application for each in self.processes.values()):
            await asyncio.sleep(0.1)


class World:
    def __init__(self, simulation, regions):
        self.note, self.rng, self.regions = simulation.note, simulation.rng("registry"), regions
        self.live, self.standby = Site(regions.east, "east"), Site(regions.west, "west")
        self.config = regions.config("shop.*")
        self.meanings = {}
        """What any process of any cluster has said about each id."""
        self.safe = {}
        """The subject of each id that the live cluster must have."""
        self.lost = set()
        self._numbers = count()

    async def play(self):
        await self.live.start()
        link = await self.regions.run_link(self.config)
        await self.standby.start()
        last = None
        for _ in range(MOVES):
            move = self.rng.choice(("failover", "failover", "switchover"))
            if move == "switchover":
                link = link or await self.regions.run_link(self.config)
                await self.work(self.live)
                await self.switch_over(link)
            else:
                await self.fail_over(link, is_repeated=last == "failover")
            self.note(last := move)
            link = await self.regions.run_link(self.config) if self.rng.random() < 0.5 else None
        await self.work(self.live)

    # --- moves ---

    async def switch_over(self, link):
        late = asyncio.create_task(self.register(self.live, 0, may_be_read_only=True))
        await self.regions.operate(switchover, self.config)
        await late
        await self.regions.stop_link(link)
        self.swap()
        await self.check(self.live)

    async def fail_over(self, link, *, is_repeated):
        """Lose some registrations: all of them since the last move, if no link is running."""
        if link:
            if self.rng.random() < 0.7:
                await self.work(self.live)
                await self.regions.caught_up(self.config)
            link[0].kill()
        if not self.meanings:
            self.note("failover of an empty copy")
        if is_repeated:
            self.note("two failovers in a row")
        copied = dict(self.safe) if link else {}
        await self.work(self.live)
        await self.regions.operate(
            lambda config, _, destination: failover(destination, config.name, keep_all=not link), self.config
        )
        at_risk, self.safe = self.safe.keys() - copied.keys(), copied
        # The old cluster does not know yet, and its clients go on.
        await asyncio.gather(self.register(self.live, 0, is_doomed=True), self.register(self.standby, 0))
        await self.regions.operate(failback, self.config)
        self.swap()
        self.lost |= at_risk
        await self.check(self.live)

    def swap(self):
        self.live, self.standby, self.config = self.standby, self.live, self.config.reversed()

    # --- clients and faults ---

    async def work(self, site):
        async def client(number):
            for _ in range(self.rng.randint(2, 4)):
                await self.register(site, number)
                await asyncio.sleep(self.rng.expovariate(30))

        await asyncio.gather(self.fault(site), *map(client, range(PROCESSES)))
        await site.start()
        if self.rng.random() < 0.4:
            await self.import_ahead(site)
        await self.check(site)

    async def fault(self, site):
        await asyncio.sleep(self.rng.uniform(0, 0.2))
        kind = self.rng.choice(("registry killed", "registry paused", "broker killed"))
        self.note(kind)
        number = self.rng.randrange(PROCESSES)
        machine = site.processes[number].machine
        if kind == "registry killed":
            machine.kill()
            site.launch(number)
        elif kind == "registry paused":
            machine.process.pause()
            await asyncio.sleep(self.rng.uniform(0.1, 2))
            machine.process.resume()
        else:
            leader = (await site.region.admin.describe_topic("__schemas")).partitions[0].leader
            site.cluster.brokers[leader].cut_power()
            await asyncio.sleep(self.rng.uniform(0.1, 3))
            await site.cluster.start_broker(leader)

    async def ask(self, site, number, *request):
        """Return the answer, or None if the process is starting or dies."""
        process = site.processes[number]
        if process.application is None:
            return None
        asking = process.begin(*request)
        while process.machine.process.alive and not asking.done():
            await asyncio.wait([asking], timeout=0.5)
        return asking.result() if asking.done() else None

    async def register(self, site, number, *, may_be_read_only=False, is_doomed=False):
        subject, schema = f"s{self.rng.randrange(3)}", avro("R", f"f{next(self._numbers)}")
        answer = await self.ask(site, number, "POST", f"/subjects/{subject}/versions", {"schema": schema})
        if answer is None or answer.status == 503 or (may_be_read_only and answer.code == 42205):
            return None
        require(answer.status == 200, ANSWERS, str(answer))
        self.note("registered")
        self.told(answer.body["id"], schema)
        if not is_doomed:
            self.safe[answer.body["id"]] = subject
        return answer.body["id"]

    async def import_ahead(self, site):
        """Import the id that a constant skip after a failover would reach."""
        if not self.safe or (schema_id := max(self.safe) + JUMP + 1) in self.meanings:
            return
        subject, schema = f"imported{next(self._numbers)}", avro("I", f"f{next(self._numbers)}")
        await self.ask(site, 0, "PUT", f"/mode/{subject}", {"mode": "IMPORT"})
        body = {"schema": schema, "id": schema_id}
        answer = await self.ask(site, 1, "POST", f"/subjects/{subject}/versions", body)
        if answer.status == 200:
            self.note("import jumped")
            self.told(schema_id, schema)
            self.safe[schema_id] = subject

    # --- checks ---

    def told(self, schema_id, schema):
        known = self.meanings.setdefault(schema_id, schema)
        require(known == schema and 0 < schema_id < 2**31, ONE_MEANING, f"{schema_id}: {known} and {schema}")

    async def check(self, site):
        while (
            answer := await self.ask(site, self.rng.randrange(PROCESSES), "GET", "/schemas?deleted=true")
        ).status != 200:
            require(answer.status == 503, ANSWERS, str(answer))
            await asyncio.sleep(0.5)
        for each in answer.body:
            self.told(each["id"], each["schema"])
        found = {each["id"]: each["subject"] for each in answer.body}
        require(self.safe.items() <= found.items(), KEPT, f"{self.safe.keys() - found.keys()} in {site.name}")
        for schema_id in sorted(self.lost):
            self.note("lost schema restored" if schema_id in found else "schema lost")
        self.lost -= found.keys()


async def story(simulation):
    clusters = [WholeCluster(simulation, brokers=3, prefix=each) for each in ("east-", "west-")]
    await asyncio.gather(*(each.start() for each in clusters))
    async with AsyncExitStack() as stack:
        await World(simulation, Regions(simulation, *(Region(each, stack) for each in clusters))).play()
    assert not [failure for each in clusters for failure in each.failures]
    return Result.of(simulation)


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    return run_story(seed, story, shortened=small_internal_topics(), keep_trace=keep_trace)
