"""`make trial NAME=overload`: five times the sustainable rate must only slow the producers down.

The fleet workload runs at the sustainable rate, then at five times that rate, and then at the sustainable
rate again. Meanwhile one process burns a core and another writes 100 MB/s to the same disk. The trial fails
if a broker is fenced or set aside, a leader changes, a record fails, a broker's memory grows without bound,
or latency is not back to normal 10 s after the backlog is gone.
"""

import argparse
import multiprocessing
import os
import threading
import time
from contextlib import ExitStack, closing, suppress

from streamkeep import StreamkeepError
from streamkeep.blocking import Admin
from tests.bench.__main__ import WORK
from tests.bench.fleet import WARM_S, run_phases
from tests.bench.peers.streamkeep import Streamkeep
from tests.support.processes.cluster import logged_by_coordinators
from tests.trials.memory import resident_mib

FOLDER = WORK / "overload"
OVERLOAD = 5
RECOVERY_S = 10
NORMAL_S = 10
SAMPLE_WAIT_S = 60
NOISE = 3
"""Latency counts as normal up to this multiple of what it was before."""
MAX_BROKER_MIB = 400
"""An idle broker, a full produce budget (max_in_flight_bytes), and as much again."""
WRITTEN_MB_PER_S = 100
FILE_MB = 1_000


def burn_a_core():
    while True:
        pass


def write_to_disk():
    """Overwrite one file again and again, and leave the flushing to the kernel, as a backup would."""
    megabyte, due_s = os.urandom(1_000_000), time.perf_counter()
    with (FOLDER / "neighbor").open("wb", buffering=0) as file:
        while True:
            file.seek(0)
            for _ in range(FILE_MB):
                file.write(megabyte)
                due_s = max(due_s + 1 / WRITTEN_MB_PER_S, time.perf_counter() - 1)
                time.sleep(max(0.0, due_s - time.perf_counter()))


def start_neighbors(stack):
    stack.callback((FOLDER / "neighbor").unlink, missing_ok=True)
    for work in (burn_a_core, write_to_disk):
        process = multiprocessing.get_context("spawn").Process(target=work, daemon=True)
        process.start()
        stack.callback(process.join)
        stack.callback(process.kill)


class Watcher(threading.Thread):
    """Samples the brokers' memory and the partitions' epochs, which also reveal changes that were undone."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.peak_mib = 0.0
        self.first, self.last = {}, {}
        self._cluster = cluster
        self._has_sample, self._is_over = threading.Event(), threading.Event()

    def run(self):
        with Admin(self._cluster.bootstrap) as admin:
            while not self._is_over.wait(1.0):
                self.peak_mib = max(self.peak_mib, *map(resident_mib, self._cluster.pids("broker")))
                with suppress(StreamkeepError):  # the next sample shows the same changes
                    for topic in admin.describe_topics():
                        self.last |= {(topic.name, each.partition): each for each in topic.partitions}
                        self._has_sample.set()

    def begin_counting(self):
        if not self._has_sample.wait(SAMPLE_WAIT_S):
            raise SystemExit(f"the cluster did not describe the workload's topic within {SAMPLE_WAIT_S} s")
        self.first = dict(self.last)

    def changes(self, epoch):
        return sum(getattr(self.last[key], epoch) - getattr(each, epoch) for key, each in self.first.items())

    def stop(self):
        self._is_over.set()
        self.join()


def run_trial(cluster, watcher, rate, seconds):
    phases = [(rate, WARM_S, NORMAL_S), (OVERLOAD * rate, 0, seconds), (rate, RECOVERY_S, NORMAL_S)]
    results = []
    with closing(run_phases(cluster, phases)) as workload:
        for name, result in zip(("before", "overload", "after"), workload, strict=True):
            print(f"{name:8} {result}", flush=True)
            results.append(result)
            if name == "before":
                watcher.begin_counting()
    slowdown = results[-1].p50_ms / results[0].p50_ms
    fenced, aside = (logged_by_coordinators(FOLDER, each) for each in ("is fenced", "is set aside"))
    elections = watcher.changes("leader_epoch")
    missing = sum(each.missing for each in results)
    print(f"ISR or leader changes: {watcher.changes('partition_epoch')}", *fenced, *aside, sep="\n")
    return {
        f"brokers fenced: {len(fenced)}": not fenced,
        f"brokers set aside: {len(aside)}": not aside,
        f"leader changes: {elections}": not elections,
        f"records failed: {missing}": not missing,
        f"largest broker: {watcher.peak_mib:.0f} MiB": watcher.peak_mib < MAX_BROKER_MIB,
        f"median latency afterwards: {slowdown:.1f} times what it was": slowdown < NOISE,
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=int, default=500, help="the sustainable rate")
    parser.add_argument("--seconds", type=int, default=300, help="the duration of the overload")
    parser.add_argument("--alone", action="store_true", help="run without the two neighbors")
    arguments = parser.parse_args()
    with ExitStack() as stack:
        cluster = Streamkeep(FOLDER, 3)
        stack.callback(cluster.stop)
        cluster.start()
        if not arguments.alone:
            start_neighbors(stack)
        watcher = Watcher(cluster)
        watcher.start()
        stack.callback(watcher.stop)
        checks = run_trial(cluster, watcher, arguments.rate, arguments.seconds)
    for text, holds in checks.items():
        print(f"{'ok    ' if holds else 'FAILED'} {text}")
    raise SystemExit(0 if all(checks.values()) else 1)


if __name__ == "__main__":
    main()
