"""Random topologies on a real cluster while processes and brokers are killed: see `make streams-soak`.

Two processes run ten applications at a time. One in five has the guarantee "at_least_once".
"""

import multiprocessing
import random
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

from streamkeep.blocking import Admin, Producer
from streamkeep.testing import Cluster
from tests.support.streams.random_topology import Case, batches

AT_A_TIME = 10
RECORDS = 200
FAULTS_AT = (0.1, 0.25, 0.4, 0.55, 0.7, 0.85, 1.0)
"""The shares of the input that are committed when something is killed."""
TIMEOUT_S = 300
"""For each stretch between two faults."""


def may_repeat(seed):
    return seed % 5 == 4


def slowly(value):
    time.sleep(0.03)
    return value


def work(bootstrap, seeds, state_dir):
    def run(seed):
        guarantee = "at_least_once" if may_repeat(seed) else "exactly_once"
        store = ("memory", "sqlite", "memory", "rocksdb")[seed % 4]
        Case(
            seed, RECORDS, slowly, guarantee=guarantee, store=store, state_dir=state_dir, commit_interval="1s"
        ).app.run(bootstrap, until="end", finish=True)

    with ThreadPoolExecutor(len(seeds)) as threads:
        list(threads.map(run, seeds))


def produce(cluster, case):
    with Producer(cluster.bootstrap) as producer:
        for topic, partitions in case.logs.items():
            cluster.create_topic(topic, partitions=case.partitions, settings={"retention_ms": -1})
            for partition, records in enumerate(partitions):
                for keys, values, times in batches(records, case.rng):
                    producer.send_many(topic, values, keys=keys, timestamps_ms=times, partition=partition)
                    producer.flush()


def progress(admin, cases):
    groups = admin.list_group_offsets([case.app.name for case in cases]).succeeded.values()
    sources = {topic for case in cases for topic in case.logs}
    done = sum(at.offset for offsets in groups for each, at in offsets.items() if each.topic in sources)
    return done / (RECORDS * len(sources))


def disturb(cluster, cases, start, rng):
    """Runs two processes to the end. Returns what was killed."""
    workers, faults = [start(), start()], []
    with Admin(cluster.bootstrap) as admin:
        for number, share in enumerate(FAULTS_AT):
            deadline_s = time.perf_counter() + TIMEOUT_S
            while (done := progress(admin, cases)) < share:
                assert time.perf_counter() < deadline_s, f"stuck at {done:.0%} after {faults}"
                assert not any(each.exitcode for each in workers), "a process has failed"
                time.sleep(0.3)
            time.sleep(rng.uniform(0, 0.5))
            if number % 3 == 1:
                cluster.restore(timeout_s=TIMEOUT_S)
                cluster.kill_broker(rng.choice(cluster.brokers))
            else:
                workers.pop(rng.randrange(2)).kill()
                workers.append(start())
            faults.append(f"{'broker' if number % 3 == 1 else 'process'} at {done:.0%}")
    for worker in workers:
        worker.join(TIMEOUT_S)
        assert worker.exitcode == 0
    return faults


def trial(seeds):
    cases = [Case(seed, RECORDS) for seed in seeds]
    with Cluster(brokers=3, processes=True) as cluster, tempfile.TemporaryDirectory() as state_dir:

        def start():
            worker = multiprocessing.get_context("spawn").Process(
                target=work, args=(cluster.bootstrap, seeds, state_dir), daemon=True
            )
            worker.start()
            return worker

        def read(topic):
            return [(each.key, each.value, each.timestamp_ms) for each in cluster.records(topic)]

        for case in cases:
            produce(cluster, case)
        faults = disturb(cluster, cases, start, random.Random(seeds[0]))
        for seed, case in zip(seeds, cases, strict=True):
            case.check(read, may_repeat=may_repeat(seed))
    print(f"seeds {seeds[0]} to {seeds[-1]} equal the plain loop; killed: {', '.join(faults)}", flush=True)


if __name__ == "__main__":
    first, count = map(int, sys.argv[1:])
    for seed in range(first, first + count, AT_A_TIME):
        trial(range(seed, min(seed + AT_A_TIME, first + count)))
