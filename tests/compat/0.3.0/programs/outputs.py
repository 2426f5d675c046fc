"""Prints the machine-readable output of `sql`, `consume` and the sinks, and the results of Streams."""

import json
import sqlite3
import subprocess
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import pyarrow.parquet as pq

from streamkeep.blocking import Producer
from streamkeep.serializers.registry import RegistrySerializer
from streamkeep.streams import App, Process
from streamkeep.testing import Cluster

SALE = {"id": 1, "price": "9.50", "paid": "2024-04-01T00:30:00+02:00", "buyer": {"id": 7}, "tags": ["007"]}


def streamctl(*words):
    return subprocess.run(["streamctl", *words], stdout=subprocess.PIPE, text=True, check=True).stdout


def show(*words):
    print("$", *words)
    print(streamctl(*words))


def record(name, *more, **fields):
    listed = [{"name": field, "type": kind} for field, kind in fields.items()]
    return {"type": "record", "name": name, "fields": [*listed, *more]}


def fill(cluster):
    def encoded(topic, schema, value):
        return RegistrySerializer(cluster.registry_url, f"{topic}-value", schema).encode(value)

    union = [record(f"shop.{name}", id="long", cents="long") for name in ("Paid", "Refunded")]
    values = {
        "sales": json.dumps(SALE).encode(),
        "bills": encoded("bills", record("Bill", id="long", cents="long"), {"id": 1, "cents": 950}),
        "events": encoded("events", union, ("shop.Refunded", {"id": 1, "cents": 5})),
    }
    amount = {"name": "amount", "type": "long", "aliases": ["cents"]}
    newer = record("Bill", amount, {"name": "shop", "type": "string", "default": "web"}, id="long")
    encoded("bills", newer, {"id": 0, "amount": 0, "shop": ""})
    with Producer(cluster.bootstrap) as producer:
        for topic, value in values.items():
            cluster.create_topic(topic, partitions=1, settings={"retention_ms": "-1"})
            headers = {"streamkeep.types": "price=decimal(10,2)"} if topic == "sales" else {}
            producer.send_and_wait(topic, value, key=b"1", timestamp_ms=1_711_924_200_000, headers=headers)


def sink(cluster, connector, name, topics, *settings):
    settings += (f"name={name}", f"topics={topics}", f"schema_registry={cluster.registry_url}")
    streamctl("connect", "run", "--once", connector, *settings)


def show_tables(cluster, tables, *settings):
    with closing(sqlite3.connect("shop.db")) as database:
        database.executescript(tables)
        sink(cluster, "sql", "tables", "bills,events", "url=sqlite:///shop.db", "table={topic}", *settings)
        for table in ("bills", "events"):
            rows = database.execute(f"select * from {table}")
            print(table, [each[0] for each in rows.description], rows.fetchall())


def show_files(cluster, form, topics):
    sink(cluster, "files-sink", form, topics, f"path={form}", f"format={form}")
    for file in sorted(Path(form).rglob(f"*.{form}")):
        is_text = form != "parquet"
        print(
            file.read_text() if is_text else json.dumps(pq.ParquetFile(file).read().to_pylist(), default=str)
        )


def show_timer(delay):
    @dataclass
    class Session(Process):
        def on_record(self, _click):
            self.wake(delay, clock="wall")

        def on_timer(self):
            yield "log out"

    app = App("sessions")
    app.stream("clicks", key=str, value=str).process(Session, expire_after="30m").to("actions")
    with app.test(now="2024-05-07") as test:
        test.send("clicks", "home", key="first", at="2024-05-06T09:00")
        test.send("clicks", "home", key="second", at="2024-05-06T09:31")
        print("a timer of", delay, test.read("actions"))


with Cluster(processes=True, registry=True) as shop:
    streamctl("context", "add", "shop", shop.bootstrap, "--schema-registry", shop.registry_url, "--use")
    fill(shop)
    Path("flags.csv").write_text("id,paid\n1,yes\n2,no\n")
    show("sql", "from sales; from bills; from events; from 'flags.csv'", "-o", "json")
    show("sql", "copy (select buyer, tags from sales) to 'sales.csv'; from sales", "-o", "csv")
    print(Path("sales.csv").read_text())
    show("consume", "bills", "--exit-at-end", "-o", "json")
    show("consume", "events", "--exit-at-end")
    show_tables(
        shop, 'create table events (id integer primary key, "shop.Paid" json)', "auto_create=true", "key=id"
    )
    show_files(shop, "jsonl", "sales,bills,events")
    show_files(shop, "parquet", "sales,bills,events")
show_timer("3s")
