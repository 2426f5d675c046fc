"""One round of the trial: inflict a fault, watch the clients and the cluster, repair it, and recover."""

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass, field

from streamkeep_common.tasks import cancel_and_wait
from tests.support.waiting import DEADLINE_S
from tests.trials.network.faults import FAULTS
from tests.trials.network.outages import OUTAGES
from tests.trials.network.servers import SET_ASIDE

MIN_FAULT_S, MAX_FAULT_S = 14.0, 60.0
STEADY_S = 4.0
"""Service has resumed once no lane has paused for PAUSE_S during this long."""
PAUSE_S = 2.0
LOOK_S = 0.5
HEALING_S = 6.0
"""After this long, the probes have noticed a repair, so a broker that is taken back stays."""


@dataclass
class Outcome:
    fault: str
    role: str
    victim: int
    pauses: dict = field(default_factory=dict)
    """The longest pause of each lane during the fault."""
    has_resumed: bool = False
    pace: float = 0.0
    """The rate of writes at the end of the fault, as a share of the rate before it."""
    verdicts: dict = field(default_factory=dict)
    """When each pair of a broker and a verdict was first seen, in seconds after the fault."""
    health: list = field(default_factory=list)
    return_s: float | None = None
    """How long after the repair the cluster relied on all brokers again, unless the trial cleared a mark."""
    pause_after_s: float = 0.0
    """The longest pause from the repair until all was as before."""


class Rounds:
    """A broker takes 30 s to return by itself, so that is awaited only once for links and once for disks."""

    def __init__(self, machines, cluster, load):
        self._machines, self._cluster, self._load = machines, cluster, load
        self._has_returned = set()

    async def run(self, name, role, victim):
        outcome = Outcome(name, role, victim)
        usual_rate, began_s = self._rate(), time.perf_counter()
        tasks = [
            asyncio.create_task(FAULTS[name].inflict(self._machines, victim)),
            asyncio.create_task(self._note_verdicts(outcome, began_s)),
        ]
        try:
            await asyncio.sleep(MIN_FAULT_S)
            outcome.has_resumed = await self.until_steady(MAX_FAULT_S - MIN_FAULT_S)
            outcome.pauses, outcome.pace = self._load.pauses(began_s), self._rate() / usual_rate
            outcome.health = await self._cluster.health()
        finally:
            for result in await cancel_and_wait(*tasks):
                if isinstance(result, Exception):
                    raise result
        part, repaired_s = "disk" if name.endswith("-disk") else "link", time.perf_counter()
        outcome.return_s = await self.repair(awaits_return=part not in self._has_returned)
        if any(verdict == SET_ASIDE for _, verdict in outcome.verdicts):
            self._has_returned.add(part)
        outcome.pause_after_s = max(self._load.pauses(repaired_s).values())
        return outcome

    async def run_outage(self, name, length_s):
        """The outage lasts for `length_s`, or until its last event, and then for as long as a client pauses.

        Otherwise the repair would hide a client that has stopped shortly before it.
        """
        outage, active = OUTAGES[name], await self._cluster.active()
        outcome = Outcome(name, "active", active)
        usual_rate, began_s = self._rate(), time.perf_counter()
        async with outage.lasting(self._machines, self._cluster, active):
            with suppress(TimeoutError):
                async with asyncio.timeout(began_s + outage.begins_after_s + length_s - time.perf_counter()):
                    await (self._note_verdicts(outcome, began_s) if outage.has_quorum else asyncio.Future())
            outcome.has_resumed = await self.until_steady(MAX_FAULT_S)
            outcome.pauses, outcome.pace = self._load.pauses(began_s), self._rate() / usual_rate
            outcome.health = await self._cluster.health() if outage.has_quorum else []
            repaired_s = time.perf_counter()
        outcome.return_s = await self.repair(awaits_return=True)
        outcome.pause_after_s = max(self._load.pauses(repaired_s).values())
        return outcome

    async def until_steady(self, within_s=DEADLINE_S):
        """Wait until all clients are served, and return whether that has happened in time."""
        deadline_s = time.perf_counter() + within_s
        while max(self._load.pauses(time.perf_counter() - STEADY_S).values()) >= PAUSE_S:
            if time.perf_counter() > deadline_s:
                return False
            await asyncio.sleep(LOOK_S)
        return True

    async def recover(self):
        await self._cluster.settle()
        await asyncio.sleep(STEADY_S)
        assert await self.until_steady(), "the clients have not recovered"

    async def repair(self, *, awaits_return):
        """Return how long the cluster took to rely on all brokers again, or None if one was taken back."""
        self._machines.repair()
        repaired_s, is_cleared = time.perf_counter(), False
        while verdicts := await self._cluster.verdicts():
            waited_s = time.perf_counter() - repaired_s
            assert waited_s < DEADLINE_S, f"brokers have not returned after the repair: {verdicts}"
            if not awaits_return and waited_s > HEALING_S and SET_ASIDE in verdicts.values():
                await self._cluster.take_back()
                is_cleared = True
            await asyncio.sleep(LOOK_S)
        return_s = None if is_cleared else time.perf_counter() - repaired_s
        await self.recover()
        return return_s

    async def _note_verdicts(self, outcome, began_s):
        while True:
            for each in (await self._cluster.verdicts()).items():
                outcome.verdicts.setdefault(each, time.perf_counter() - began_s)
            await asyncio.sleep(LOOK_S)

    def _rate(self):
        now_s = time.perf_counter()
        return self._load.history.write_rate(now_s - STEADY_S, now_s)
