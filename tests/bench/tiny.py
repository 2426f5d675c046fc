"""Streamkeep's side of a benchmark at a tiny size, to show that it still runs. Its figures mean nothing.

python -m tests.bench.tiny NAME FOLDER
"""

import asyncio
import importlib
import sys
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from tests.bench.driver import Driver
from tests.bench.peers.streamkeep import Streamkeep
from tests.support.tables import JANUARY

SIZES = {
    "bench.authorizer": ("", {"TURNS": {1: 20, 2_000: 4}}),
    "bench.blocking": ("--rounds 1 --records 2000", {}),
    "bench.bulk": ("--rounds 1 --peers none --share 0.001", {}),
    "bench.celery_brokers": ("--tasks 300 --rounds 1 --peers none", {"MULTIPLIERS": (4,)}),
    "bench.compaction": ("1", {"UPDATES": 20_000, "KEYS": 100, "REST_S": 2}),
    "bench.connect": ("", {"PAIRS": 1, "IDLE_S": 0.1, "SIGNALS": ("SIGKILL",)}),
    "bench.console": ("", {"TOPICS": 100, "GROUPS": 10, "ROUNDS": 1}),
    "bench.fleet": ("--rates 100 --seconds 1 --peers none", {"WARM_S": 1}),
    "bench.flushes": ("--requests 10 --peers none", {"SIZES": (1, 4)}),
    "bench.forks": ("--rounds 1 --records 2000", {}),
    "bench.gateway": (
        "--rounds 1 --batches 2 --streams 4",
        {"LONE_RECORDS": 10, "SINGLE_JOBS": 20, "BACKLOG_MIB": 1},
    ),
    "bench.groups": ("--without-kafka", {"ROUNDS": 1, "COMMIT_S": 0.2, "RECORDS": 20_000}),
    "bench.http_sink": ("", {"ROWS": 2_000, "ROUNDS": 1}),
    "bench.idle": (
        "--peers none",
        {
            "QUEUES": 2,
            "GROUPS": 1,
            "TOPICS": 1,
            "READERS": 1,
            "SETTLE_S": 0,
            "IDLE_S": 0.1,
            "RETENTION_CHECK_S": 0.1,
        },
    ),
    "bench.instructions.__main__": ("--rows kafka --peers none", {}),
    "bench.kafka_protocol": ("", {"LONE_RECORDS": 20, "LATENCY_S": 0.1, "IDLE_PARTITIONS": 2, "IDLE_S": 0.1}),
    "bench.lockstep": ("--rounds 1 --peers none", {"PARTITIONS": 32, "REQUESTS": {1: 6, 32: 6}}),
    "bench.lone_send": ("--rounds 1 --peers none", {"SENDS": 10}),
    "bench.metadata_rate": ("1", {}),
    "bench.metadata_scale": ("100 10", {"RECORDS": 20}),
    "bench.mirroring.__main__": ("", {"WARM_UP_S": 0, "COPY_S": 0.2, "LAG_WARM_UP_S": 0.1}),
    "bench.neighbours": (
        "--rows java-1 history-1 --rounds 1 --seconds 0.1 --peers none",
        {
            "HISTORY": 2_000,
            "LEAD_IN_S": 0.01,
            "SETTLE_S": 0,
            "WARM_UP_S": {"java": 0.1, "history": 0.1},
            "versions": lambda *_: {"now": ""},  # Compiling the converter would take too long.
        },
    ),
    "bench.pipes": ("--rounds 1 --lines 1000 --peers none", {"NODES": 1}),
    "bench.postgres": ("", {"ROWS": 20_000, "TIMED_INSERTS": 20}),
    "bench.queues": ("--jobs 10000 --rounds 1 --peers none", {}),
    "bench.registry": ("", {}),
    "bench.rounds": ("", {}),
    "bench.scale.__main__": ("--size 0.002 groups", {}),
    "bench.scaling.model": ("--brokers 6 --seconds 0.05", {}),
    "bench.scaling.shards": ("--shards 2 --seconds 1", {"WARM_UP_S": 1}),
    "bench.schedule": ("--jobs 6000 --rounds 1", {"BURST": 10_000, "WATCH_S": 1}),
    "bench.segments": ("--segments 40 --rounds 1 --peers none", {}),
    "bench.serializers": ("--peers none", {"MEASUREMENT_S": 0, "IMPORT_ROUNDS": 1}),
    "bench.share_groups": (
        "--records 3000 --rounds 1 --peers none",
        {"MAX_WARM_UP_ROUNDS": 0, "CONSUMERS": (2,), "PACED_TOPICS": 1, "PACED_POLLS": 20},
    ),
    "bench.sinks": ("--rounds 1", {"SIZES": (600,)}),
    "bench.streams.__main__": (
        "--rounds 1 --peers none",
        {"OURS": ["memory", "exactly_once-key_by"], "TABLE_ROWS": 2_000},
    ),
    "bench.streams.joins": ("--rows 2000 --peers none", {}),
    "bench.tables": ("--rounds 1", {"LARGE_BYTES": 1}),
    "bench.tier": ("", {}),
    "bench.tls": ("--brokers 1 --rounds 1 --records 2000", {}),
    "bench.transactions": ("", {"PRODUCERS": 2}),
    "trials.memory": ("", {"NODES": 1, "PARTITIONS": 2, "CLIENTS": 2, "FLOOD_S": 0.2}),
    "trials.replication.catch_up": ("20", {"BEFORE_S": 3.0}),
}
"""For each module of `tests`, its arguments, and the constants that are replaced."""


@contextmanager
def started(folder, nodes=1, **options):
    ours = Streamkeep(folder, nodes, **options)
    try:
        ours.start()
        yield ours
    finally:
        ours.stop()


def records(module, folder):
    from tests.bench.report import RATES

    with started(folder) as ours:
        driver = Driver(ours.python, "drive_streamkeep.py", ours.bootstrap, replicas=1)
        one = module.Round(driver, 0, share=0.001)
        producing, consuming = (
            [rate.ours for rate in RATES[1] if rate.operation == each] for each in ("produce", "consume")
        )
        print(dict(one.rates(producing, consuming)), dict(one.latencies({"sync": {}, "paced": {}})))
        driver.close()


def transactions(module, folder):
    with started(folder, nodes=3) as ours:
        driver = Driver(ours.python, "transact_streamkeep.py", ours.bootstrap, replicas=3)
        print(driver.run(name="tx", transactions=2, each=100, size=module.SIZE))
        driver.close()
        print(asyncio.run(module.open_transactions_mib(ours)), asyncio.run(module.host_death_s(ours)))


def kafka_protocol(module, folder):
    with started(folder, kafka=True) as ours, ExitStack() as stack:
        system = module.System("Streamkeep", ours.kafka_bootstrap, ours.pids("broker"), ours.bootstrap)
        workloads = module.Workloads(system, module.start_clients(stack, folder), replicas=1, records=2_000)
        for run in workloads.of_a_round():
            run()
        workloads.across_protocols()
        workloads.native_latency()
        workloads.idle_consumer()
    module.report([system, module.System("with empty cells", "", [])])


def registry(module, _folder):
    with module.servers.new_trial("registry-tiny") as trial:
        print(module.measure(trial, module.servers.launch_ours, "streamkeep", 8, module.fill_by_import))


def streams(module, _folder):
    sys.argv += ["--file", str(JANUARY)]
    module.main()


def tier(module, folder):
    """The whole benchmark starts seven clusters."""
    asyncio.run(module.reading_and_memory(folder / "reading", 8, 12))
    print(asyncio.run(module.catching_up(folder / "catching-up", 8, tier=True)))


def mirroring(module, folder):
    """The rate for the lag is fixed, because so short a copy may show none."""

    async def measure(distance):
        async with module.started(folder, distance, nodes=1) as bench:
            await bench.create_topics()
            print(await bench.load("transact", module.TRANSACTIONS, 2))
            print(await bench.measure_round_trip_s(module.ROUND_TRIP_S))
            await bench.load("fill", module.BACKLOG, 200)
            print(await bench.throughput_mb(200), await bench.lags_s(rate_mb=1, seconds=1))

    with closing(module.Distance()) as distance:
        asyncio.run(measure(distance))


IN_PARTS = {
    "bench.kafka_protocol": kafka_protocol,
    "bench.mirroring.__main__": mirroring,
    "bench.registry": registry,
    "bench.rounds": records,
    "bench.streams.__main__": streams,
    "bench.tier": tier,
    "bench.transactions": transactions,
}
"""These run instead of a module's `main`, which would start a peer or take too long."""


def main(name, folder):
    module = importlib.import_module(f"tests.{name}")
    arguments, constants = SIZES[name]
    work = {"WORK": folder} if hasattr(module, "WORK") else {}
    for constant, value in (constants | work).items():
        assert hasattr(module, constant), f"{name} has no {constant}"
        setattr(module, constant, value)
    sys.argv[1:] = arguments.split()
    return IN_PARTS[name](module, folder) if name in IN_PARTS else module.main()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], Path(sys.argv[2])))
