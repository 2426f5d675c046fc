"""A year of flights through `streamctl streams run`, compared with pandas: see `make streams-flights`.

Flights are written in the order in which they took off and carry their scheduled times, so some are late.
"""

import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pandas

from streamkeep.blocking import Admin, Producer
from streamkeep.testing import Cluster
from tests.support.streams.flights import load

HOUR_MS = 3_600_000
PARTITIONS = 6
STOPPED_S = 20


def produce(cluster, path):
    flights = sorted(load(path), key=lambda each: each[0] + (each[1]["dep_delay"] or 0) * 60_000)
    rows = [
        row | {"id": number, "partition": row["flight"] % PARTITIONS, "time": at}
        for number, (at, row) in enumerate(flights)
    ]
    cluster.create_topic("flights", partitions=PARTITIONS, settings={"retention_ms": -1})
    with Producer(cluster.bootstrap, batch_bytes=128 * 1024) as producer:
        for partition in range(PARTITIONS):
            own = [row for row in rows if row["partition"] == partition]
            values = [json.dumps(row).encode() for row in own]
            producer.send_many(
                "flights", values, timestamps_ms=[row["time"] for row in own], partition=partition
            )
    frame = pandas.DataFrame(rows)
    frame["hour"] = frame.time // HOUR_MS * HOUR_MS
    frame["late"] = frame.hour + 2 * HOUR_MS <= frame.groupby("partition").time.cummax()
    return frame


def run(cluster, name, processes, records):
    command = [
        Path(sys.executable).with_name("streamctl"),
        "streams",
        "run",
        Path(__file__).with_name("flights_app.py"),
    ]
    command += ["--until", "end", "--finish", "--processes", str(processes), "--bootstrap", cluster.bootstrap]
    environment = os.environ | {"APP": name, "PACED": str(int(processes > 1))}
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True) as process:
        try:
            if processes > 1:
                disturb(cluster, name, process, records)
            print(process.communicate(timeout=300)[1], end="")
        finally:
            process.terminate()
    assert process.returncode == 0


def disturb(cluster, name, process, records):
    killed, stopped, _ = map(int, re.findall(r"\d+", process.stderr.readline()))
    for pid, number, share in ((killed, signal.SIGKILL, 0.2), (stopped, signal.SIGSTOP, 0.4)):
        while sum(offsets := committed(cluster, name)) < share * records:
            assert process.poll() is None, process.stderr.read()
            time.sleep(0.2)
        os.kill(pid, number)
        print(f"{number.name} to process {pid} at offsets {offsets}")
    try:
        time.sleep(STOPPED_S)
    finally:
        os.kill(stopped, signal.SIGCONT)
    print(f"SIGCONT after {STOPPED_S} s at offsets {committed(cluster, name)}")


def committed(cluster, name):
    with Admin(cluster.bootstrap) as admin:
        offsets = admin.list_group_offsets([name]).succeeded.get(name, {})
    return [at.offset for each, at in sorted(offsets.items()) if each.topic == "flights"]


def by(frame, period):
    groups = frame.groupby(["carrier", period]).dep_delay.agg(["size", "mean"])
    return {
        key: {"departures": size, "delay": None if pandas.isna(mean) else mean}
        for key, size, mean in groups.itertuples()
    }


def compare(cluster, name, frame):
    months = {
        tuple(json.loads(each.key)): json.loads(each.value) for each in cluster.records(f"{name}-months")
    }
    assert months == by(frame, "month")
    windows = [(each.key.decode(), json.loads(each.value)) for each in cluster.records(f"{name}-hours")]
    hours = {(carrier, window["start_ms"]): window["value"] for carrier, window in windows}
    assert len(hours) == len(windows), "a window was emitted twice"
    assert hours == by(frame[~frame.late], "hour")
    late = sorted(int(each.value) for each in cluster.records(f"{name}-late"))
    assert late == list(frame[frame.late].id)
    print(
        f"{name}: {len(months)} carrier-months, {len(hours):,} carrier-hours "
        f"and {len(late):,} late flights equal pandas"
    )


def main(path=None):
    with Cluster(brokers=3, processes=True) as cluster:
        frame = produce(cluster, path)
        for name, processes in (("alone", 1), ("disturbed", 3)):
            run(cluster, name, processes, len(frame))
            compare(cluster, name, frame)


if __name__ == "__main__":
    main(*sys.argv[1:])
