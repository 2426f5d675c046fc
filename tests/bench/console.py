"""The console's response times and memory on a cluster with 1,000 topics and 200 groups."""

from __future__ import annotations

import os
import re
import statistics
import subprocess
import time
from pathlib import Path

from streamkeep import blocking, testing
from streamkeep_proto.v1.coordinator_pb2 import NewTopic
from tests.support.cli.program import STREAMCTL
from tests.support.console import Visitor, wait_until

TOPICS, GROUPS, TOPICS_PER_GROUP = 1_000, 200, 5
ROUNDS = 5
MAX_RESPONSE_MS, MAX_MEMORY_MIB = 300, 150
PAGES = (
    *(
        "/",
        "/?span=1d",
        "/topics",
        "/topics?sort=-SIZE&page=5",
        "/topics/topic-7",
        "/topics/topic-7/partitions",
    ),
    *(
        "/groups",
        "/group?name=group-7",
        "/transactions",
        "/connectors",
        "/streams",
        "/sql",
        "/cluster",
        "/access",
    ),
)


def fill(bootstrap):
    names = [f"topic-{number}" for number in range(TOPICS)]
    with (
        blocking.Admin(bootstrap, request_timeout_ms=300_000) as admin,
        blocking.Producer(bootstrap) as producer,
    ):
        admin.create_topics([NewTopic(name=name, partitions=1) for name in names])
        admin.wait_until_ready(*names)
        producer.send_many("topic-7", [b'{"number": 7}'] * 1_000)
        for number in range(GROUPS):
            topics = names[number * TOPICS_PER_GROUP :][:TOPICS_PER_GROUP]
            admin.alter_group_offsets(f"group-{number}", {(each, 0): 0 for each in topics}).values_or_raise()


def cpu_ms(pid):
    """The CPU time of a process's main thread, which runs the console's event loop."""
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e6


def measure(visitor, pid):
    """Return each page's median response time and the console's median CPU time, in ms."""
    samples = {url: [] for url in PAGES}
    for _ in range(ROUNDS + 1):
        for url, taken in samples.items():
            began_s, began_cpu_ms = time.perf_counter(), cpu_ms(pid)
            assert visitor.get(url).status == 200, url
            taken.append(((time.perf_counter() - began_s) * 1_000, cpu_ms(pid) - began_cpu_ms))
    return {
        url: [statistics.median(each) for each in zip(*taken[1:], strict=True)]
        for url, taken in samples.items()
    }


def main():
    with testing.Cluster(processes=True) as cluster:
        fill(cluster.bootstrap)
        line = [
            *STREAMCTL,
            "console",
            "-b",
            cluster.bootstrap,
            "--listen",
            "127.0.0.1:0",
            "--no-browser",
            "--timeout",
            "60",
        ]
        with subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as console:
            try:
                visitor = Visitor.by_link(console.stdout.readline().strip())
                wait_until(lambda: f"{TOPICS:,} topics, {GROUPS} groups" in visitor.get("/").text)
                found = measure(visitor, console.pid)
                peak_mib = (
                    int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{console.pid}/status").read_text())[1])
                    / 1_024
                )
            finally:
                console.terminate()
    print(f"{'page':32} response ms  console CPU ms")
    for url, (response_ms, used_ms) in found.items():
        print(f"{url:32} {response_ms:11.0f} {used_ms:15.0f}")
    print(f"peak memory {peak_mib:.0f} MiB; load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
    if peak_mib > MAX_MEMORY_MIB or max(response_ms for response_ms, _ in found.values()) > MAX_RESPONSE_MS:
        print(f"MISSED: the goals are {MAX_RESPONSE_MS} ms and {MAX_MEMORY_MIB} MiB")


if __name__ == "__main__":
    main()
