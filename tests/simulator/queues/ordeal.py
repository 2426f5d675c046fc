"""The last act of the queue worlds: healthy jobs among poison jobs and faulty workers, on a queue of its own.

There is one faulty worker fewer than it takes to kill a job. The records are large and compress well, so the
host must keep dropping what it has decoded.
"""

import asyncio
from contextlib import contextmanager, suppress
from unittest.mock import patch
from weakref import WeakKeyDictionary, WeakSet

from streamkeep import Producer, QueueConsumer
from streamkeep.errors import StreamkeepError
from streamkeep_broker.groups.queues.frames import DecodedFrames
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group

LIVE = "a job that a healthy worker would finish is finished, beside poison jobs and faulty workers"
BOUNDED = "a host's decoded records stay within its limit"

NAME = "ordeal"
CACHE_BYTES = 6_000
PADDING = b"." * 900
LIMIT_S = 120


class Ordeal:
    """A `steady` worker survives poison jobs, as one with child processes does, and a `fragile` one does not.

    A `failing` worker fails every job, and a `crashing` one dies of every job. Dead workers are restarted.
    """

    def __init__(self, world):
        self._world, self._rng = world, (rng := world.simulation.rng(NAME))
        failing, crashing = rng.randint(1, 2), rng.randint(0, 1)
        self._kinds = ["fragile", *["failing"] * failing, *["crashing"] * crashing]
        rng.shuffle(self._kinds)
        limits = {"max_failures": failing + 1, "max_losses": crashing + 1}
        self._options = {**limits, "order": rng.choice((None, "key")), "backoff_ms": 20, "max_backoff_ms": 50}
        self._machines, self._finished, self._dying = {}, set(), asyncio.Queue()

    async def play(self):
        world = self._world
        await world.admin.create_topic(NAME, partitions=1)
        await world.admin.create_queue(NAME, NAME, order=self._options["order"])
        for name in (*self._kinds[:1], "steady", *self._kinds[1:]):
            self._start(f"{name}-{len(self._machines)}")
            await self._until(
                lambda info: sum(each.capacity > 0 for each in info.members) == len(self._machines)
            )
        restarting, healthy = asyncio.create_task(self._restart_dead()), await self._write()
        if world.is_faulty and (host := world.leader_of(OFFSETS_TOPIC, partition_of_group(NAME))):
            await asyncio.sleep(self._rng.uniform(0, 1))
            host.kill()
            host.start()
        await self._until(
            lambda info: (
                info.acknowledged + info.dead >= self._count
                and not info.leased + info.waiting + info.blocked + info.backlog
            )
        )
        restarting.cancel()
        world.ledger.require(healthy <= self._finished, LIVE, sorted(healthy - self._finished))
        world.ledger.raise_violation()

    async def _write(self):
        kinds = self._rng.choices((b"quick", b"slow", b"poison"), (6, 2, 1), k=16)
        names = [b"%d:%s" % each for each in enumerate(kinds)]
        async with Producer(self._world.client, compression="zstd") as producer:
            for start in range(0, len(names), 2):
                keys = [b"%d" % self._rng.randrange(8) for _ in range(2)]
                await (
                    await producer.send_many(
                        NAME, [each + PADDING for each in names[start : start + 2]], keys=keys
                    )
                )
        self._count = len(names)
        return {each for each in names if not each.endswith(b"poison")}

    async def _until(self, condition):
        world, info = self._world, None
        deadline_s = world.simulation.loop.time() + LIMIT_S
        while info is None or not condition(info):
            await asyncio.sleep(0.3)
            with suppress(StreamkeepError):
                info = await world.admin.describe_queue(NAME)
            world.ledger.require(world.simulation.loop.time() < deadline_s, LIVE, info)
            world.ledger.raise_violation()

    async def _restart_dead(self):
        while True:
            name, machine = await self._dying.get()
            if self._machines[name] is machine:  # Several of its jobs may have killed it.
                machine.kill()
                self._start(name)

    def _start(self, name):
        self._machines[name] = machine = self._world.simulation.machine(name)
        machine.spawn(self._work(name, machine))

    async def _work(self, name, machine):
        async def handle(job):
            value = job.value.removesuffix(PADDING)
            is_poison = value.endswith(b"poison")
            if name.startswith("failing") or (is_poison and name.startswith("steady")):
                self._world.simulation.note("faulty worker failed a job")
                raise OSError("no space left on this machine")
            if is_poison or name.startswith("crashing"):
                await asyncio.sleep(0.05)
                self._world.simulation.note("job killed its worker")
                self._dying.put_nowait((name, machine))
                await asyncio.Event().wait()
            await asyncio.sleep(3 if value.endswith(b"slow") else 0.01)
            self._finished.add(value)

        async with (
            self._world.cluster.client(machine) as client,
            QueueConsumer(client, NAME, queue=NAME, **self._options) as queue,
        ):
            await queue.run(handle, concurrency=self._rng.choice((1, 3)))


@contextmanager
def measuring_memory(ledger):
    """Weigh the decoded values that are still alive on a host, whenever it uses some."""
    alive = WeakKeyDictionary()

    def get(cache, frame, correct=DecodedFrames.get):
        decoded = correct(cache, frame)
        alive.setdefault(cache, WeakSet()).add(decoded)
        sizes = [sum(map(len, each.columns.values)) for each in alive[cache]]
        ledger.require(len(sizes) == 1 or sum(sizes) <= CACHE_BYTES // 2, BOUNDED, sizes)
        return decoded

    with patch.object(DecodedFrames, "get", get):
        yield
