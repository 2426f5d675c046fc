"""Lets days pass at once for every machine, and knows the right time."""

from tests.simulator.clock import EPOCH_MS

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS


class Calendar:
    """Create it before the first machine. Those that start later have a clock that is off by `error_ms`."""

    def __init__(self, simulation):
        self._loop, self._new_machine = simulation.loop, simulation.machine
        self._clocks = []
        self.skipped_ms = self.error_ms = 0
        simulation.machine = self._machine

    def _machine(self, name):
        machine = self._new_machine(name)
        machine.clock.skip(self.skipped_ms / 1000)
        machine.clock.jump(self.error_ms)
        self._clocks.append(machine.clock)
        return machine

    def now_ms(self):
        return EPOCH_MS + self.skipped_ms + int(self._loop.time() * 1000)

    def skip(self, length_ms):
        self.skipped_ms += length_ms
        for each in self._clocks:
            each.skip(length_ms / 1000)
