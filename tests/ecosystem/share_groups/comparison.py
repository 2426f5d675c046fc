"""Workers whose polls all finish in time, on three brokers of Streamkeep and on three nodes of Kafka."""

import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from tests.bench.peers.kafka import Kafka
from tests.support.kafka.group_configs import FROM_THE_BEGINNING, configure_group
from tests.support.kafka.java import KAFKA, QUICK_START
from tests.support.waiting import DEADLINE_S

HERE = Path(__file__).parent
NODES, LOCK_MS, PATIENCE_S = 3, 4_000, 45
CONFIGS = FROM_THE_BEGINNING | {"share.record.lock.duration.ms": LOCK_MS, "share.heartbeat.interval.ms": 500}
PROGRAMS = {"Java": KAFKA.command(str(HERE / "Jobs.java")), "librdkafka": [sys.executable, HERE / "jobs.py"]}
FOREVER = 2**31


class Case(NamedTuple):
    """`backlog` has the number of jobs in each partition, and `jobs_ms` each worker's time for one."""

    backlog: tuple[int, ...]
    jobs_ms: tuple[int, ...]
    max_records: int = 1
    polls: int = FOREVER
    wait_ms: int = 1_000


CASES = {
    "slow-handlers": Case((3, 3, 3), (2_400,) * 3),
    "one-slow-handler": Case((2, 2, 2), (2_400,)),
    "short-waits": Case((2, 2, 2), (2_400,) * 3, wait_ms=2),
    "slow-polls": Case((1_500,) * 3, (4,) * 3, max_records=500),
    "unequal-speed": Case((60, 60, 60), (20, 20, 2_400)),
    "short-lived": Case((5, 5, 5), (100,), polls=1),
    "uneven-backlog": Case((2_400, 0, 0, 0, 0, 0), (1,) * 6, max_records=10),
}
WARM_UP = Case((1, 1, 1), (0,))
"""The first group of a cluster waits for its internal topics."""


class Result(NamedTuple):
    repeated: int
    unseen: int
    took_s: float

    def __str__(self):
        return f"{self.repeated:>5} repeated {self.unseen:>5} unseen {self.took_s:>5.1f} s"


def run_case(trial, bootstrap, name, case, program):
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    layout = [[(each + step) % NODES + 1 for step in range(NODES)] for each in range(len(case.backlog))]
    admin.create_topics([NewTopic(name, len(layout), replica_assignment=layout)])[name].result()
    configure_group(admin, name, CONFIGS)
    arguments = bootstrap, name, case.max_records, case.polls, case.wait_ms, *case.jobs_ms
    workers = trial.start(name, [*program, *arguments])

    def lines(word):
        return [each.split()[1:] for each in workers.output.split("\n")[:-1] if each.startswith(word)]

    trial.wait_until("the workers are ready", lambda: len(lines("ready")) >= len(case.jobs_ms))
    began_ms, count = produce(bootstrap, name, case), sum(case.backlog)
    with suppress(AssertionError):  # The result counts the jobs that are missing.
        trial.wait_until("all jobs have run", lambda: len(dict(lines("job"))) == count, within_s=PATIENCE_S)
    time.sleep((LOCK_MS + max(case.jobs_ms)) / 1_000)  # A lock that is still running would repeat its job.
    workers.check()
    workers.kill()
    first_ms = dict(reversed(runs := lines("job")))
    took_s = (max(map(int, first_ms.values()), default=began_ms) - began_ms) / 1_000
    return Result(len(runs) - len(first_ms), count - len(first_ms), took_s)


def produce(bootstrap, topic, case):
    """Write batches of one poll each, because Kafka delivers them whole. Returns when it began to send."""
    settings = {"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 0}
    producer = Producer(settings | {"batch.num.messages": case.max_records, "linger.ms": 100})
    producer.list_topics(topic, timeout=DEADLINE_S)
    began_ms = time.time_ns() // 1_000_000
    for partition, count in enumerate(case.backlog):
        for number in range(count):
            producer.produce(topic, f"{partition}-{number}", partition=partition)
    assert not producer.flush(DEADLINE_S), f"{topic} was not filled"
    return began_ms


def run_cases(trial, system, bootstrap, names):
    run_case(trial, bootstrap, f"{system}-warm-up", WARM_UP, PROGRAMS["librdkafka"])
    results = {}
    for name in names:
        for library, program in PROGRAMS.items():
            found = run_case(trial, bootstrap, f"{system}-{name}-{library}", CASES[name], program)
            results[name, library] = found
            print(f"{system:<12}{name:<18}{library:<12}{found}", flush=True)
    return results


def compare(trial, names, *, with_kafka):
    ours, theirs = run_cases(trial, "Streamkeep", trial.cluster.kafka_bootstrap, names), {}
    if with_kafka:
        kafka = Kafka(trial.folder, NODES, jvm=QUICK_START)
        try:
            kafka.start()
            theirs = run_cases(trial, "Kafka", kafka.bootstrap, names)
        finally:
            kafka.stop()
        print(f"\n{'':<30}{'Streamkeep':<38}Kafka")
        for (name, library), result in ours.items():
            print(f"{name:<18}{library:<12}{result!s:<38}{theirs[name, library]}")
    for key, result in ours.items():
        assert not result.unseen, f"{key}: {result}"
        assert result.repeated <= (theirs[key].repeated if theirs else 0), f"{key}: {result}"
    repeats = [sum(each.repeated for each in results.values()) for results in (ours, theirs)]
    return f"Streamkeep repeated {repeats[0]:,} jobs{f', and Kafka {repeats[1]:,}' * with_kafka}."
