"""Streamkeep's side of a benchmark at a tiny size, to show that it still runs. Its figures mean nothing.

python -m tests.bench.tiny NAME FOLDER
"""

import importlib
import sys
from pathlib import Path

from tests.bench import report, rounds
from tests.bench.driver import Driver
from tests.bench.peers.streamkeep import Streamkeep

SIZES = {
    "authorizer": ("", {"TURNS": {1: 20, 2_000: 4}}),
    "blocking": ("--rounds 1 --records 2000", {}),
    "compaction": ("1", {"UPDATES": 20_000, "KEYS": 100, "REST_S": 2}),
    "console": ("", {"TOPICS": 100, "GROUPS": 10, "ROUNDS": 1}),
    "fleet": ("--rates 100 --seconds 1 --peers none", {"WARM_S": 1}),
    "groups": (
        "--without-kafka",
        {"ROUNDS": 1, "COMMIT_S": 0.2, "RECORDS": 20_000, "IDLE_GROUPS": 1, "IDLE_S": 0.1},
    ),
    "lockstep": ("--rounds 1 --peers none", {"PARTITIONS": 32, "REQUESTS": {1: 6, 32: 6}}),
    "metadata_rate": ("1", {}),
    "metadata_scale": ("100 10", {"RECORDS": 20}),
    "pipes": ("--rounds 1 --lines 1000 --peers none", {"NODES": 1}),
    "scale.__main__": ("--size 0.002 groups", {}),
    "tables": ("--rounds 1", {"LARGE_BYTES": 1}),
    "tls": ("--brokers 1 --rounds 1 --records 2000", {}),
}
"""For each module, its arguments, and the constants that are replaced."""
NAMES = ("records", *SIZES)
COSTLY = ("fleet", "groups")
"""Even so, these take too much CPU time for CI."""


def records(folder):
    """The default benchmark always starts Kafka, so its parts are called one by one."""
    ours = Streamkeep(folder)
    try:
        ours.start()
        driver = Driver(ours.python, "drive_streamkeep.py", ours.bootstrap, replicas=1)
        one = rounds.Round(driver, 0, share=0.001)
        producing, consuming = (
            [rate.ours for rate in report.RATES[1] if rate.operation == each]
            for each in ("produce", "consume")
        )
        print(dict(one.rates(producing, consuming)), dict(one.latencies({"sync": {}, "paced": {}})))
        driver.close()
    finally:
        ours.stop()


def main(name, folder):
    if name == "records":
        records(folder)
        return
    module = importlib.import_module(f"tests.bench.{name}")
    arguments, constants = SIZES[name]
    work = {"WORK": folder} if hasattr(module, "WORK") else {}
    for constant, value in (constants | work).items():
        assert hasattr(module, constant), f"{name} has no {constant}"
        setattr(module, constant, value)
    sys.argv[1:] = arguments.split()
    module.main()  # It returns whether its ratios were met, which is chance at this size.


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
