"""Writes a cluster with streams state whose keys are not canonical, for `test_stored_streams_state.py`.

Run it with the build of commit a39f0403, the last one that stored a key as the program had spelled it:

    PYTHONPATH=. .venv/bin/python tests/compat/write_streams_state.py tests/compat/streams-a39f0403
"""

import asyncio
import json
import sys
import tempfile
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from pathlib import Path

from streamkeep import Admin, Producer
from streamkeep.streams import App, Process, total, tumbling
from streamkeep.streams.topology.about import about
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.topology.planner import plan
from tests.compat.write_data import KEPT, pack
from tests.support.processes.cluster import Cluster

PRICES = [b'"1.50"', b'"2.50"', b'"3.50"', b'"4.50"', b'"5.50"', b'"6.50"']
INPUTS = {"respelled": (1, [b'"1.50"', b'"1.50"', b'"7"']), "split": (1, [b'"1.50"', b'"1.5"'])}
INPUTS |= {"moved": (4, PRICES), "wallets": (1, [b"100"])}


def prices(name, results):
    """Counts and sums by a Decimal key, which a39f0403 stored with its trailing zeros."""
    app = App(f"{name}-app")
    by_price = app.stream(name, value=Decimal).key_by(lambda price: price, key=Decimal)
    by_price.count().changes().records().map(lambda each: results.update({("count", each.key): each.value}))
    sums = by_price.agg(sum=total(value=Decimal)).changes().records()
    sums.map(lambda each: results.update({("sum", each.key): each.value["sum"]}))
    by_price.window(tumbling("1h")).count()
    return app


def wallets(results, field_name="balance"):
    wallet_class = make_dataclass("Wallet", [(field_name, int, 0)])

    def on_record(self, amount):
        setattr(self.wallet, field_name, getattr(self.wallet, field_name) + amount)
        yield getattr(self.wallet, field_name)

    namespace = {"__annotations__": {"wallet": wallet_class}, "wallet": field(default_factory=wallet_class)}
    account = dataclass(type("Account", (Process,), namespace | {"on_record": on_record}))
    app = App("wallets-app")
    app.stream("wallets", value=int).process(account).map(results.append)
    return app


def fingerprints():
    apps = {"respelled": prices("respelled", {}), "wallets": wallets([])}
    graphs = {name: plan(app._graph, {it.topic for it in app._graph.steps}) for name, app in apps.items()}
    return {name: about(Layout(graph, {name: 1})).fingerprint for name, graph in graphs.items()}


async def send(bootstrap, topic, values):
    async with Producer(bootstrap) as producer:
        for value in values:
            await (await producer.send(topic, value, key=b"ann"))


async def run(app, bootstrap):
    await asyncio.to_thread(app.run, bootstrap, until="end")


async def write(release, folder):
    async with Cluster(folder, brokers=1) as cluster, Admin(cluster.bootstrap) as admin:
        for name, (partitions, values) in INPUTS.items():
            await admin.create_topic(name, partitions=partitions, settings=KEPT)
            await send(cluster.bootstrap, name, values)
            await run(wallets([]) if name == "wallets" else prices(name, {}), cluster.bootstrap)
    pack(folder, ["coordinator-1", "broker-1"], release, "streams.tar.xz")
    (release / "fingerprints.json").write_text(json.dumps(fingerprints(), indent=2) + "\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        asyncio.run(write(Path(sys.argv[1]).resolve(), Path(name)))
