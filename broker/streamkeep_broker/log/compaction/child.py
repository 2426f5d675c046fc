"""The process in which a broker's heavy work is done: `python -m streamkeep_broker.log.compaction.child
RATE`.

It reads a task as a line of JSON, and an empty line for each further result; it writes each result as a
line. It ends when its standard input does, and so with its broker, however that dies.
"""

from __future__ import annotations

import json
import os
import select
import sys
from collections.abc import Iterator
from typing import Any

from streamkeep_broker.log.compaction.tasks import carry_out
from streamkeep_common.limits import MIB
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.real.disk import RealDisk

LOOK_BYTES = MIB
"""Read or written between two looks at whether the broker is still there."""

FAILED, ENDED = "failed", "ended"
"""Of the last line of a task: errno and message, or that this was all."""


class Pace:
    """Keeps the work to `rate_bytes` a second, -1 = as fast as it goes. Ends the process if the broker is
    gone."""

    def __init__(self, rate_bytes: int) -> None:
        self.rate_bytes = rate_bytes
        self._clock = RealClock()
        self._paid_until_s = self._clock.monotonic()
        self._since_look = 0

    def __call__(self, size: int) -> None:
        self._since_look += size
        if self._since_look < LOOK_BYTES:
            return
        now_s = self._clock.monotonic()
        if self.rate_bytes > 0:
            self._paid_until_s = max(self._paid_until_s + self._since_look / self.rate_bytes, now_s)
        self._since_look = 0
        # Nothing is asked while work is under way: what can be read then is the end.
        if select.select([sys.stdin.fileno()], [], [], max(0.0, self._paid_until_s - now_s))[0]:
            os._exit(0)


def results_of(line: bytes, pace: Pace) -> Iterator[dict[str, Any]]:
    """What a task gives, and how it ends."""
    task = json.loads(line)
    pace.rate_bytes = task.get("rate_bytes", pace.rate_bytes)
    try:
        for result in carry_out(RealDisk(), task, pace=pace):
            yield dict(result)
    except OSError as error:
        yield {FAILED: [error.errno or 0, error.strerror or str(error), str(error.filename or "")]}
    else:
        yield {ENDED: True}


def main() -> None:
    """Until nobody asks any more."""
    os.setpgid(0, 0)  # a signal from the terminal is for the broker, which then ends this process
    pace = Pace(int(sys.argv[1]))
    results: Iterator[dict[str, Any]] = iter(())
    while line := sys.stdin.buffer.readline():
        if line.strip():
            results = results_of(line, pace)
        sys.stdout.write(json.dumps(next(results)) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()
