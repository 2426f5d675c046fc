"""Clusters in which every setting has its default, apart from the addresses."""

import asyncio
from urllib.request import urlopen

from tests.support.ports import reserve_address
from tests.support.processes.cluster import Cluster
from tests.support.waiting import DEADLINE_S

# `Cluster` would turn the metrics off.
DEFAULTS = {"metrics-listen": "127.0.0.1:0"}


def default_cluster(folder, *, coordinators=1, brokers=1):
    """Return a cluster that has not started yet. Each broker has a Kafka listener."""
    folder.mkdir(exist_ok=True)
    cluster = Cluster(
        folder, coordinators=coordinators, brokers=brokers, coordinator_flags=DEFAULTS, broker_flags=DEFAULTS
    )
    for broker in cluster.brokers.values():
        broker.flags |= {"listeners.kafka.protocol": "kafka", "listeners.kafka.listen": reserve_address()}
    return cluster


def kafka_bootstrap(cluster):
    return ",".join(each.flags["listeners.kafka.listen"] for each in cluster.brokers.values())


async def scrape(server):
    """Return the value of each of the server's time series."""

    def fetch():
        with urlopen(f"http://{server.ready['metrics']}/metrics", timeout=DEADLINE_S) as response:
            return response.read().decode()

    lines = (await asyncio.to_thread(fetch)).splitlines()
    return {name: float(value) for name, value in (x.rsplit(" ", 1) for x in lines if x and x[0] != "#")}
