"""The main program of the child process that compacts logs, verifies their checksums and hashes them.

The broker passes an I/O rate limit as an argument. It sends a task as JSON, and then `null` to request each
further result. The child exits when its channel to the broker closes, so it never outlives the broker.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from streamkeep_broker.log.background.tasks import LOCK, carry_out
from streamkeep_common.limits import MIB
from streamkeep_common.seams.claimed_disk import ClaimedDisk
from streamkeep_common.seams.real.child_process import ParentChannel
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.real.disk import RealDisk

CHECK_BYTES = MIB
"""How many bytes are read or written between checks that the broker is still running."""

FAILED, ENDED = "failed", "ended"
"""The keys of a task's last message: a failure (with errno and message), or normal completion.

A child without a task also answers `ENDED`, which shows the broker that it still works.
"""


class Pace:
    """Throttles the child process's I/O to `rate_bytes` per second (-1 = no limit).

    Call it with the size of each read or write. It also exits the process if the broker has died.
    """

    def __init__(self, rate_bytes: int, broker: ParentChannel) -> None:
        self._broker = broker
        self.rate_bytes = rate_bytes
        self._clock = RealClock()
        self._paid_until_s = self._clock.monotonic()
        self._since_check = 0

    def __call__(self, size: int) -> None:
        self._since_check += size
        if self._since_check < CHECK_BYTES:
            return
        now_s = self._clock.monotonic()
        if self.rate_bytes > 0:
            self._paid_until_s = max(self._paid_until_s + self._since_check / self.rate_bytes, now_s)
        self._since_check = 0
        # The broker sends nothing while a task is working, so any input means end of file.
        if self._broker.poll(max(0.0, self._paid_until_s - now_s)):
            os._exit(0)


def results_of(task: dict[str, Any], pace: Pace) -> Iterator[dict[str, Any]]:
    """Run a compaction, checksum or hashing task, and yield the messages to send to the parent process.

    These are the task's results, and then its success or failure. `pace` limits the rate of its disk I/O.
    """
    pace.rate_bytes = task.get("rate_bytes", pace.rate_bytes)
    disk = ClaimedDisk(RealDisk())
    if LOCK in task:
        path, *file_id = task[LOCK]
        disk.share_lock(Path(path), tuple(file_id))
    try:
        for result in carry_out(disk, task, pace=pace):
            yield dict(result)
    except OSError as error:
        yield {FAILED: [error.errno or 0, error.strerror or str(error), str(error.filename or "")]}
    else:
        yield {ENDED: True}


def main() -> None:
    """Run the tasks that the broker sends, until the channel to the broker closes."""
    os.setpgid(0, 0)  # terminal signals go only to the broker, which then stops this process
    broker = ParentChannel()
    pace = Pace(int(sys.argv[2]), broker)
    results: Iterator[dict[str, Any]] = iter(())
    while request := broker.receive():
        if (task := json.loads(request)) is not None:
            results = results_of(task, pace)
        broker.send(json.dumps(next(results, {ENDED: True})).encode())


if __name__ == "__main__":
    main()
