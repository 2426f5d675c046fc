"""The folders of two file sinks with their catalogs, and a SQL sink's table, on two days.

    python sink_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import asyncio
import json
import sqlite3
import sys
from contextlib import closing
from decimal import Decimal
from pathlib import Path

import pyarrow.parquet

from streamkeep import blocking
from streamkeep.connect import testing

DAY, EAST, WEST, KAFKA = sys.argv[1:]
SINKS = {
    "lake": ("objects", {"url": "lake"}),
    "lines": ("files-sink", {"path": "lines"}),
    "books": ("sql", {"url": "sqlite:///books.db", "table": "fees", "auto_create": True, "mode": "insert"}),
}


def write(producer, row):
    headers = {"streamkeep.types": "price=decimal(9,2)"}
    producer.send_and_wait("fees", json.dumps(row).encode(), headers=headers)
    for name, (connector, config) in SINKS.items():
        definition = {"name": name, "connector": connector, "topics": ["fees"], "config": config}
        asyncio.run(testing.run_once(EAST, definition))


def monday(admin, producer):
    admin.create_topic("fees", partitions=1, settings={"retention_ms": -1})
    write(producer, {"id": 1, "price": "9.99", "weight": 0.5})


def tuesday(_, producer):
    """Only the catalogs tell that the weight is no integer, and that the folder's decimals are numbers."""
    write(producer, {"id": 2, "price": "100.00", "weight": 2})
    files = [pyarrow.parquet.read_table(each) for each in sorted(Path("lake").glob("fees/**/*.parquet"))]
    rows = pyarrow.concat_tables(files).select(["price", "weight"]).to_pydict()
    assert rows == {"price": [Decimal("9.99"), Decimal("100.00")], "weight": [0.5, 2.0]}, rows
    lines = [json.loads(each.read_text()) for each in sorted(Path("lines").glob("fees/*.jsonl"))]
    assert [each["price"] for each in lines] == [9.99, 100], lines
    with closing(sqlite3.connect("books.db")) as books:
        assert books.execute("select id from fees").fetchall() == [(1,), (2,)]


with blocking.Admin(EAST) as east, blocking.Producer(EAST) as sender:
    {"monday": monday, "tuesday": tuesday}[DAY](east, sender)
