"""Compares a flush of the `objects` sink into a folder of 10,000 files with one into a folder of ten.

Run it with `python -m tests.bench.lake`. The folders take turns, so that both meet the same noise.
"""

import asyncio
import json
import shutil
import tempfile
import time
from itertools import count
from pathlib import Path
from statistics import median

from streamkeep.connect import Context, Partition, Range, Record
from streamkeep.connect.connectors.objects.sink import ObjectsSink

SIZES = (10, 10_000)
ROUNDS = 60
ROWS = 1_000
HEADERS = [("streamkeep.types", b"id=integer,total=decimal(12,2),note=text")]
RECORDS = [
    Record("orders", json.dumps({"id": n, "total": f"{n}.99", "note": "x"}).encode(), b"k", 0, HEADERS, 0, n)
    for n in range(ROWS)
]
STARTS = count(step=ROWS)


def start(folder):
    sink = ObjectsSink(url=str(folder))
    sink.context = Context(name="lake", id="0" * 16, client=None, topics=("orders",))
    return sink


async def flush_s(sink):
    span = Range(Partition("orders", 0, "1"), first := next(STARTS), first + ROWS)
    began = time.perf_counter()
    await sink.store(span, await sink.encode(span, RECORDS))
    return time.perf_counter() - began


async def main(root):
    running = {size: start(root / str(size)) for size in SIZES}
    for size, sink in running.items():
        await flush_s(sink)
        (file,) = (root / str(size)).rglob("*.parquet")
        for number in range(size - 1):
            file.with_name(f"{number}.parquet").hardlink_to(file)

    def without_catalog(size):
        shutil.rmtree(root / str(size) / ".columns")
        return start(root / str(size))

    cases = [
        ("a running task", ROUNDS, running.get),
        ("a new task", ROUNDS, lambda size: start(root / str(size))),
        ("the first after an upgrade", 1, without_catalog),
    ]
    for name, rounds, sink_of in cases:
        times = [[await flush_s(sink_of(size)) for size in SIZES] for _ in range(rounds)]
        small, large = map(median, zip(*times, strict=True))
        print(f"{name}: {small * 1e3:.1f} ms and {large * 1e3:.1f} ms, a ratio of {large / small:.2f}")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(main(Path(temporary)))
