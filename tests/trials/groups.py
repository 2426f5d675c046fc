"""`make groups`: a group by the command line alone.

Three `consume -g` processes read 12 partitions while numbers are written. One is killed with -9, one is
stopped for 15 s and continued. Every number must be printed, the lag must end at 0, and only what one of the
two had printed and not committed may be printed twice.
"""

import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from tests.integration.cli.conftest import SharedCluster

STOPPED_S = 15


class Member:
    def __init__(self, streamctl, name, stack):
        self._path = streamctl.home / f"{name}.out"
        with self._path.open("wb") as out:
            self.process = streamctl.start("consume", "t", "-g", "g", "-f", r"%p %o %s\n", stdout=out)
        stack.enter_context(self.process)
        stack.callback(self.process.kill)

    def printed(self):
        """Partition, offset and number of each whole line."""
        return [tuple(map(int, line.split())) for line in self._path.read_text().split("\n")[:-1]]


class Writer:
    def __init__(self, streamctl, stack):
        self.count = 0
        self.process = stack.enter_context(streamctl.start("produce", "t", "-K", ":", stdin=subprocess.PIPE))

    def write_for(self, seconds):
        for _ in range(int(seconds * 50)):
            self.process.stdin.writelines(b"%d:%d\n" % (n, n) for n in range(self.count, self.count + 20))
            self.process.stdin.flush()
            self.count += 20
            time.sleep(0.02)


def lag_rows(streamctl):
    return streamctl("group", "lag", "g", "-o", "json").json["partitions"]


def strike(streamctl, member, number):
    """Send it the signal. Returns what it had printed and not committed."""
    committed = {row["partition"]: row["committed"] or 0 for row in lag_rows(streamctl)}
    member.process.send_signal(number)
    lag_rows(streamctl)  # a round trip, in which the signal takes effect
    return {line for line in member.printed() if line[1] >= committed[line[0]]}


def run(streamctl, stack):
    streamctl("topic", "create", "t", "--partitions", "12")
    killed, stopped, _ = members = [Member(streamctl, name, stack) for name in "abc"]
    writer = Writer(streamctl, stack)
    while not all(each.printed() for each in members):
        assert writer.count < 60_000, "a member prints nothing"
        writer.write_for(2.5)
    uncommitted = strike(streamctl, killed, signal.SIGKILL)
    writer.write_for(2.5)
    uncommitted |= strike(streamctl, stopped, signal.SIGSTOP)
    writer.write_for(STOPPED_S)
    before = len(stopped.printed())
    stopped.process.send_signal(signal.SIGCONT)
    writer.write_for(5)
    writer.process.communicate()
    deadline = time.perf_counter() + 30
    while (lag := sum(row["lag"] for row in lag_rows(streamctl))) and time.perf_counter() < deadline:
        time.sleep(0.2)
    times = Counter(line for each in members for line in each.printed())
    missing = set(range(writer.count)) - {number for _, _, number in times}
    twice = {line for line, count in times.items() if count > 1}
    later = len(stopped.printed()) - before
    print(f"{writer.count:,} written, {len(missing)} missing, lag {lag}")
    print(f"{len(twice)} printed twice, {len(twice - uncommitted)} of them though they were committed")
    print(f"the stopped member joined again and printed {later:,} more")
    return later and not (missing or lag or twice - uncommitted)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as home, ExitStack() as stack:
        cluster = SharedCluster(Path(home))
        stack.callback(cluster.end)
        sys.exit(0 if run(cluster.streamctl(), stack) else 1)
