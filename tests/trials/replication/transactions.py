"""The transactional programs of the soak. They die without a word and start again under the same id."""

import asyncio
import random
from collections import Counter
from contextlib import asynccontextmanager

from streamkeep import Client
from streamkeep_common.topics import TRANSACTIONS_TOPIC
from tests.support.transaction_history.ledger import BALANCES, COMMITTED
from tests.support.transaction_history.workload import PARTITIONS, PROGRAMS, Program, Workload
from tests.trials.replication.status import all_in_sync, differing_replicas, topic_when

TOPICS = (*PARTITIONS, TRANSACTIONS_TOPIC)
LEAST_COMMITS_A_MINUTE = 20


class Transactions:
    """A broken promise raises InvariantError, which ends the soak at once."""

    def __init__(self, bootstrap, admin, rng):
        self._bootstrap, self._admin, self._rng = bootstrap, admin, rng
        self._events = Counter()
        self._workload = Workload(lambda event: self._events.update([event]), pause_s=0.4)
        self._differing = []

    @asynccontextmanager
    async def running(self, compacted_settings, *, settle_s):
        """The programs run during the block. After it they get `settle_s` to finish, and all is checked."""
        for name, partitions in PARTITIONS.items():
            settings = compacted_settings if name == BALANCES else {"segment_bytes": "64KiB"}
            await self._admin.create_topic(
                name, partitions=partitions, replication_factor=3, settings=settings
            )
        async with Client(self._bootstrap) as client, asyncio.TaskGroup() as group:
            tasks = [group.create_task(self._keep_running(name, work)) for name, work in PROGRAMS.items()]
            tasks.append(group.create_task(self._workload.read(client, "auditor")))
            await topic_when(self._admin, TRANSACTIONS_TOPIC, all_in_sync)
            yield
            await self._workload.finish(client, self._admin, within_s=settle_s)
            for task in tasks:
                task.cancel()
        for name in PARTITIONS:
            found = (await self._admin.list_topic_offsets([name], "latest")).values_or_raise()
            ends = {each.partition: end.offset for each, end in found.items()}
            self._differing += await differing_replicas(self._admin, name, ends, within_s=settle_s)

    async def _keep_running(self, name, work):
        rng = random.Random(self._rng.random())
        while await self._one_life(name, work, rng):
            pass

    async def _one_life(self, name, work, rng):
        """Whether it ended by death. The client is closed first, so the program cannot abort or leave."""
        loop, death = asyncio.get_running_loop(), asyncio.Event()
        client = Client(self._bootstrap)
        program = Program(
            self._workload, client, name, rng, lambda seconds: loop.call_later(seconds, death.set)
        )
        working, dying = asyncio.create_task(work(program)), asyncio.create_task(death.wait())
        try:
            await asyncio.wait([working, dying], return_when=asyncio.FIRST_COMPLETED)
            if working.done():
                working.result()
            return not working.done()
        finally:
            dying.cancel()
            await client.close()
            while (
                working.cancel()
            ):  # closing its producer or consumer may turn one cancellation into an error
                await asyncio.wait([working], timeout=0.01)

    def report(self, minutes):
        """Print the counts; True if all is well."""
        outcomes = self._workload.ledger.outcomes()
        print(f"transactions: 0 violations in {dict(outcomes)}; {dict(sorted(self._events.items()))}")
        for difference in self._differing:
            print(f"  replicas differ: {difference}")
        enough = outcomes[COMMITTED] >= LEAST_COMMITS_A_MINUTE * minutes
        if not enough:
            print("too few transactions were committed for this to mean anything")
        return enough and not self._differing
