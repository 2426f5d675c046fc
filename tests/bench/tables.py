"""SQL on topics: CPU time beside a Python loop, the records that the last day's query reads, and peak memory.

    python -m tests.bench.tables [--file path/to/flights.csv.gz] [--rounds 5]

The broker is another process, so the times are the client's alone. Exits with 1 if the last day's query reads
too many records.
"""

from __future__ import annotations

import argparse
import json
import math
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from datetime import timedelta, timezone
from pathlib import Path

import duckdb

from streamctl.sql.session import Options, Session
from streamkeep.blocking import Client, Consumer, Producer
from streamkeep.tables import TopicTable, send_table
from streamkeep.testing import Cluster
from tests.support.tables import JANUARY, read_flights

MEAN_DELAY = "select carrier, avg(arr_delay) from {} group by all"
SETTINGS = {"retention_ms": -1}
LARGE_BYTES = 10**9
MAX_RATIO, MAX_RECORDS, MAX_MIB = 0.4, 1_000, 300
# getrusage would report the peak of this process, which a child inherits.
STREAMCTL_WITH_PEAK = (
    "import atexit, sys; from streamctl.main import main; "
    "atexit.register(lambda: sys.stderr.write(open('/proc/self/status').read())); main()"
)


def batches(client: Client):
    with Consumer(client) as consumer:
        partitions = consumer.partitions_for("flights")
        consumer.assign(partitions)
        yield from consumer.batches(until=consumer.end_offsets(partitions))


def with_loop(client: Client) -> dict[str, float]:
    totals, counts = Counter(), Counter()
    for batch in batches(client):
        for value in batch.values:
            flight = json.loads(value)
            if flight["arr_delay"] is not None:
                totals[flight["carrier"]] += flight["arr_delay"]
                counts[flight["carrier"]] += 1
    return {carrier: totals[carrier] / count for carrier, count in counts.items()}


def with_sql(client: Client) -> dict[str, float]:
    with duckdb.connect() as database:
        TopicTable(client, "flights").register(database, "flights")
        return dict(database.sql(MEAN_DELAY.format("flights")).fetchall())


def cpu_ratio(client: Client, rounds: int) -> float:
    expected, found = with_loop(client), with_sql(client)
    assert all(math.isclose(found[carrier], mean) for carrier, mean in expected.items())
    seconds = {with_loop: [], with_sql: []}
    for _ in range(rounds):
        for way, times in seconds.items():
            began = time.process_time()
            way(client)
            times.append(time.process_time() - began)
    ratios = [ours / loop for loop, ours in zip(*seconds.values(), strict=True)]
    loop_s, sql_s, ratio = map(statistics.median, (*seconds.values(), ratios))
    print(f"mean delay by carrier: SQL {sql_s:.2f} s of CPU, json.loads loop {loop_s:.2f} s")
    print(f"  ratio {ratio:.2f} (from {min(ratios):.2f} to {max(ratios):.2f}; target {MAX_RATIO})")
    return ratio


def last_day(client: Client, flights) -> int:
    """Run the query as `streamctl sql` does. The day is New York's, in winter."""
    day = flights["time_hour"][-1].as_py().astimezone(timezone(timedelta(hours=-5))).replace(hour=0)
    sql = f"select count(*), avg(arr_delay) from flights where _timestamp >= '{day}'"
    with tempfile.TemporaryDirectory() as spill, Session(client, ["flights"], Options(spill)) as session:
        (((count, _),),) = next(session.run(sql)).chunks
        stats = session.stats()
    assert int(count) == sum(each >= day for each in flights["time_hour"].to_pylist())
    total = stats.records_read + stats.records_sampled
    print(f"since {day}: {count} flights, {total:,} records read, with the sample (target {MAX_RECORDS:,})")
    return total


def peak_mib(cluster: Cluster, client: Client) -> float:
    cluster.create_topic("large", partitions=6, settings=SETTINGS)
    size_bytes = 0
    with Producer(client) as producer:
        while size_bytes < LARGE_BYTES:
            for batch in batches(client):
                producer.send_many("large", batch.values, partition=batch.partition)
                size_bytes += sum(map(len, batch.values))
    command = [
        sys.executable,
        "-c",
        STREAMCTL_WITH_PEAK,
        "sql",
        MEAN_DELAY.format("large"),
        "-b",
        cluster.bootstrap,
    ]
    report = subprocess.run(command, capture_output=True, text=True, check=True).stderr
    peak = int(re.search(r"VmHWM:\s*(\d+) kB", report)[1]) / 1_024
    print(f"streamctl sql over {size_bytes / 1e9:.2f} GB: peak {peak:.0f} MiB (target {MAX_MIB})")
    print(f"  {report.splitlines()[0]}")
    return peak


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--file", type=Path, default=JANUARY)
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    flights = read_flights(arguments.file)
    with Cluster(processes=True) as cluster, Client(cluster.bootstrap) as client:
        cluster.create_topic("flights", partitions=6, settings=SETTINGS)
        with Producer(client) as producer:
            count = send_table(producer, "flights", flights, key="tailnum", timestamp="time_hour")
        print(f"{count:,} flights in 6 partitions")
        cpu_ratio(client, arguments.rounds)
        records = last_day(client, flights)
        peak_mib(cluster, client)
    if arguments.file == JANUARY:
        print("The CPU target is for the whole year (FILE=...); on one month, sampling weighs more.")
    return int(records >= MAX_RECORDS)


if __name__ == "__main__":
    sys.exit(main())
