"""Generated topologies in TopologyTestDriver and `app.test()`: see `make trial NAME=streams-differential`.

The generator avoids or bridges the deliberate differences, so all its cases must give equal results. The
example of each deliberate difference must not.
"""

import json
import subprocess
import sys
import tempfile
from collections import Counter
from dataclasses import asdict
from pathlib import Path

from tests.ecosystem.streams import differences
from tests.support.kafka.java import LOGGING, VERSION, Jars
from tests.support.streams.described import Generator, describe, final_table, run

JARS = Jars(
    f"kafka-streams-test-utils-{VERSION}",
    (
        f"org.apache.kafka:kafka-streams-test-utils:{VERSION}",
        f"org.apache.kafka:kafka-streams:{VERSION}",
        "com.fasterxml.jackson.core:jackson-databind:2.21.2",
        *LOGGING,
    ),
)
SHOWN = 3


def run_kafka(cases):
    with tempfile.TemporaryDirectory() as directory:
        command = JARS.command(str(Path(__file__).with_name("Topologies.java")), directory, log_level="error")
        lines = "".join(json.dumps(asdict(case)) + "\n" for case in cases)
        done = subprocess.run(command, input=lines, stdout=subprocess.PIPE, text=True, check=True)
    return list(map(json.loads, done.stdout.splitlines()))


def as_ours(node, rows, ours):
    """Convert the records that a node has emitted in Kafka Streams to the form of our result."""
    if node["op"] != "window":
        return Counter(map(tuple, rows)) if isinstance(ours, Counter) else final_table(rows)
    longer = {"fixed": 0, "sliding": 1, "session": node["size"]}[node["kind"]]
    if node["kind"] == "sliding" and node.get("like_ours"):
        with_record = {(key, end) for key, _, time, _, end in rows if time == end}
        rows = [row for row in rows if (row[0], row[4]) in with_record]
    return final_table(((key, start, end + longer), value) for key, value, _, start, end in rows)


def compare(case, theirs, compared):
    """Return a description of the first node whose results differ, or None. Counts the rows in `compared`."""
    for number, (node, ours, rows) in enumerate(zip(case.nodes, run(case), theirs, strict=True)):
        if ours is None or not node.get("is_compared", True):
            continue
        kafka = as_ours(node, rows, ours)
        if ours != kafka:
            only = [
                sorted(one.items() - other.items(), key=str) for one, other in ((ours, kafka), (kafka, ours))
            ]
            return f"node {number}: only Streamkeep has {only[0]}, and only Kafka Streams {only[1]}"
        compared[label(case, node)] += len(ours)
    return None


def label(case, node):
    if node["op"] != "join":
        return f"{node.get('kind', '')} {node['op']}".strip() + " (closed only)" * node.get(
            "closed_only", False
        )
    right = case.nodes[node["inputs"][1]]
    if "within" in node:
        return f"{node['kind']} of streams"
    if right["op"] == "global" or right.get("versioned"):
        return f"{node['kind']} with a {'global ' * (right['op'] == 'global')}table"
    return f"{node['kind']} of tables" + " by foreign key" * node.get("on", False)


def main(count="1000", first="0"):
    JARS.fetch()
    assert differences.listed() == list(differences.EXAMPLES), "the guide lists other differences"
    seeds = range(int(first), int(first) + int(count))
    cases = {f"seed {seed}": Generator(seed, like_kafka=True).case for seed in seeds} | differences.EXAMPLES
    compared, unexplained, vanished = Counter(), [], []
    for (name, case), theirs in zip(cases.items(), run_kafka(cases.values()), strict=True):
        if name in differences.EXAMPLES:
            vanished += [name] * (compare(case, theirs, Counter()) is None)
        elif (difference := compare(case, theirs, compared)) is not None:
            unexplained.append(name)
            if len(unexplained) <= SHOWN:
                print(f"{name}, {difference}\n{describe(case)}\n")
    for name, rows in sorted(compared.items()):
        print(f"{rows:>9,} equal results of {name}")
    print(f"{len(seeds):,} cases against Kafka Streams {VERSION}: {len(unexplained)} unexplained differences")
    print(
        f"{len(differences.EXAMPLES) - len(vanished)} of {len(differences.EXAMPLES)} listed differences shown"
    )
    if unexplained or vanished:
        sys.exit(f"different: {unexplained}; listed, but equal: {vanished}")


if __name__ == "__main__":
    main(*sys.argv[1:])
