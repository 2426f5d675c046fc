"""Flights joined to planes by foreign key, compared with pandas: `make trial NAME=streams-foreign-keys`.

Two processes run the join, and one is killed. Meanwhile planes are updated, deleted and added again, and
flights change planes or are deleted.
"""

import json
import random
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import pandas

from streamkeep.blocking import Admin, Producer
from streamkeep.streams import View
from streamkeep.testing import Cluster
from tests.support.streams.flights import load

APP = "planes-flown"
ROUNDS = 10
TIMEOUT_S = 900


def read_tables(flights_path, planes_path):
    """Without a file of planes, most tail numbers get a made-up one."""
    flights = {
        number: {"tailnum": None if row["tailnum"] == "NA" else row["tailnum"], "distance": row["distance"]}
        for number, (_, row) in enumerate(load(flights_path))
    }
    if planes_path is None:
        tailnums = sorted({row["tailnum"] for row in flights.values()} - {None})
        return flights, {each: {"seats": number % 300} for number, each in enumerate(tailnums) if number % 7}
    frame = pandas.read_csv(planes_path)
    return flights, {each.tailnum: {"seats": each.seats} for each in frame.itertuples()}


def write(producer, topic, rows):
    values = [row and json.dumps(row).encode() for row in rows.values()]
    producer.send_many(topic, values, keys=[str(key).encode() for key in rows]).result()


def change(producer, flights, planes, rng):
    """Change both tables, and return the number of changes. None is a deleted row."""
    tailnums = sorted(planes)
    new_planes = {
        each: None if rng.random() < 0.3 else {"seats": rng.randrange(400)}
        for each in rng.sample(tailnums, 50)
    }
    new_flights = {
        each: None
        if rng.random() < 0.3
        else {"tailnum": rng.choice([None, *tailnums[:50]]), "distance": each}
        for each in rng.sample(range(len(flights)), 300)
    }
    for topic, table, rows in (("planes", planes, new_planes), ("flights", flights, new_flights)):
        write(producer, topic, rows)
        table.update(rows)
    return len(new_planes) + len(new_flights)


def start(cluster, *options):
    command = [Path(sys.executable).with_name("streamctl"), "streams", "run"]
    command += [Path(__file__).with_name("planes_app.py"), "--bootstrap", cluster.bootstrap, *options]
    return subprocess.Popen(command)


def wait_for(condition, processes):
    deadline_s = time.perf_counter() + TIMEOUT_S
    while not condition():
        assert all(each.poll() is None for each in processes), "a process has stopped"
        assert time.perf_counter() < deadline_s, "the application makes no progress"
        time.sleep(0.1)


def run(cluster, producer, flights, planes):
    """Write the flights in parts, so that both processes are at work when one is killed."""

    def committed():
        offsets = admin.list_group_offsets([APP]).succeeded.get(APP, {})
        return sum(at.offset for each, at in offsets.items() if each.topic == "flights")

    def working():
        group = admin.describe_groups([APP]).succeeded.get(APP)
        return 0 if group is None else sum(bool(member.assigned) for member in group.members)

    rng, changes, size = random.Random(1), 0, -(-len(flights) // ROUNDS)
    with Admin(cluster.bootstrap) as admin, ExitStack() as stack:
        processes = [stack.enter_context(start(cluster)) for _ in range(2)]
        for each in processes:
            stack.callback(each.terminate)
        wait_for(lambda: working() == 2, processes)
        for number in range(ROUNDS):
            part = range(number * size, min(len(flights), (number + 1) * size))
            write(producer, "flights", {key: flights[key] for key in part})
            changes += change(producer, flights, planes, rng)
            wait_for(lambda part=part: committed() > part.start, processes)
            if number == ROUNDS // 2:
                processes.pop().kill()
                print(f"killed one of two processes after {committed():,} records of flights")
    assert processes[0].returncode == 130, "the other process did not stop cleanly"
    assert start(cluster, "--until", "end").wait(TIMEOUT_S) == 0
    return changes


def compare(cluster, how, flights, planes):
    left = pandas.DataFrame([{"id": key, **row} for key, row in flights.items() if row])
    right = pandas.DataFrame([{"tailnum": key, **row} for key, row in planes.items() if row])
    joined = left.merge(right, how=how, on="tailnum")[["id", "tailnum", "distance", "seats"]]
    rows = joined.astype(object).where(joined.notna(), None).itertuples(index=False)
    expected = {key: row for key, *row in rows}
    with View(cluster.bootstrap, how, key=int, value=list) as view:
        found = dict(view.items())
    wrong = [key for key in expected.keys() | found.keys() if expected.get(key) != found.get(key)]
    assert not wrong, f"{len(wrong)} rows differ, such as {wrong[0]}: {found.get(wrong[0])}"
    print(f"{how} join: {len(found):,} rows equal pandas")


def main(flights_path=None, planes_path=None):
    flights, planes = read_tables(flights_path, planes_path)
    with Cluster(processes=True) as cluster, Producer(cluster.bootstrap) as producer:
        for topic, partitions in (("flights", 4), ("planes", 3)):
            cluster.create_topic(topic, partitions=partitions, settings={"retention_ms": -1})
        write(producer, "planes", planes)
        changes = run(cluster, producer, flights, planes)
        print(f"{len(flights):,} flights and {len(planes):,} planes, with {changes:,} changes")
        for how in ("inner", "left"):
            compare(cluster, how, flights, planes)


if __name__ == "__main__":
    main(*sys.argv[1:])
