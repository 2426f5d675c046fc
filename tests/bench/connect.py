"""Connect's workers: what idle connectors cost, and how long a source pauses when its worker fails."""

import os
import signal
import tempfile
import time
from itertools import pairwise
from pathlib import Path

from streamkeep.testing import Cluster
from tests.support.cli.connect import Operator, wait_until, worker_pid

IDLE_S = 5
PAIRS = 50
"""Of a source and a sink."""
SIGNALS = ("SIGKILL", "SIGKILL", "SIGKILL", "SIGTERM", "SIGSTOP")


def memory(pid):
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()[1:]
    mib = {name: int(size) / 1024 for name, size, _ in map(str.split, lines)}
    return f"{mib['Rss:']:.0f} MiB resident, {mib['Private_Dirty:']:.0f} MiB private"


def processor_s(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def idle(cluster, operator):
    topic, worker = cluster.topic(), operator.start("worker")
    operator("apply", operator.file("own", "Counter", {"topic": topic, "count": 1}))
    (task,) = operator.wait_for("running")
    print(f"a worker alone: {memory(worker.pid)}\na task's own process: {memory(task['pid'])}")
    for number in range(PAIRS):
        source = operator.file(f"in{number}", "Counter", {"topic": topic, "count": 1}, process="shared")
        sink = operator.file(
            f"out{number}", "Appender", {"folder": operator.home}, topics=[topic], process="shared"
        )
        operator("apply", source)
        operator("apply", sink)
    wait_until(lambda: all(each["records"] for each in operator.wait_for("running")))
    before_s = processor_s(worker.pid)
    time.sleep(IDLE_S)
    load = (processor_s(worker.pid) - before_s) / IDLE_S
    print(f"a worker with {2 * PAIRS} idle shared connectors: {memory(worker.pid)}, {load:.0%} of a core")


def longest_pause_s(cluster, topic, fault):
    """Between two committed records, from the fault until 300 more have come."""
    count = len(cluster.wait_for_records(topic, len(cluster.records(topic)) + 1))
    fault()
    records = cluster.wait_for_records(topic, count + 300, timeout_s=60)
    assert [int(each.value) for each in records] == list(range(len(records)))
    return max(b.timestamp_ms - a.timestamp_ms for a, b in pairwise(records[count - 1 :])) / 1_000


def failover(cluster, operator):
    topic, workers = cluster.topic(), [operator.start("worker")]
    operator("apply", operator.file("ticks", "Counter", {"topic": topic, "pause_s": 0.01}))
    for number in (signal.Signals[name] for name in SIGNALS):
        (task,) = operator.wait_for("running")
        workers.append(operator.start("worker"))
        wait_until(lambda: operator.log.count("has joined") == len(workers))

        def fault(task=task, number=number):
            os.kill(worker_pid(task), number)
            if number == signal.SIGSTOP:
                os.kill(task["pid"], number)

        print(f"{number.name} of the leading worker: {longest_pause_s(cluster, topic, fault):.1f} s")
    pause_s = longest_pause_s(cluster, topic, lambda: cluster.kill_leader("__connect"))
    print(f"SIGKILL of the control topic's broker: {pause_s:.1f} s")
    operator.wait_for("running", on=workers[-1:])


def main():
    for measure in (idle, failover):
        with (
            tempfile.TemporaryDirectory() as home,
            Cluster(brokers=3, processes=True) as started,
            Operator(Path(home), started.bootstrap) as operating,
        ):
            measure(started, operating)


if __name__ == "__main__":
    main()
