"""The example commands that `streamctl cheat` shows, by subject. A test parses each of them."""

from __future__ import annotations

from typing import NamedTuple


class Example(NamedTuple):
    """An example command and what it does. `does` is empty if the previous example's text covers it."""

    does: str
    command: str


class Page(NamedTuple):
    """The examples on one subject."""

    title: str
    examples: tuple[Example, ...]


def _page(title: str, *examples: tuple[str, str]) -> Page:
    return Page(title, tuple(Example(*each) for each in examples))


PAGES = {
    "start": _page(
        "A cluster on this machine",
        ("Start three coordinators and three brokers", "streamctl dev --detach"),
        ("Check their status", "streamctl dev status"),
        ("Create a topic, produce some records and consume them", "streamctl topic create flights"),
        ("", "seq 100 | streamctl produce flights"),
        ("", "streamctl consume flights --exit-at-end"),
        ("Stop the cluster and keep its data", "streamctl dev stop"),
    ),
    "topic": _page(
        "Topics",
        (
            "Create a topic with twelve partitions and one day of retention",
            "streamctl topic create flights --partitions 12 --set retention_ms=1d",
        ),
        (
            "Create a topic with the same layout and settings as another",
            "streamctl topic create copy --like flights",
        ),
        ("List all topics", "streamctl topic list"),
        ("List the topics whose names start with test-", "streamctl topic list 'test-*' -o name"),
        (
            "Show partitions, offsets and settings, refreshed every second",
            "streamctl topic describe flights --watch=1",
        ),
        ("Describe the available topic settings", "streamctl config describe topic"),
        ("Change a setting, then restore its default", "streamctl topic alter flights --set retention_ms=7d"),
        ("", "streamctl topic alter flights --unset retention_ms"),
        ("Increase the number of partitions", "streamctl topic add-partitions flights 24"),
        ("Preview a deletion, then carry it out", "streamctl topic delete 'test-*' --dry-run"),
        ("", "streamctl topic delete 'test-*' --yes"),
    ),
    "produce": _page(
        "Writing records",
        ("Send each line as a record", "seq 100000 | streamctl produce flights"),
        (
            "Use the text before the colon as the key",
            "printf 'UA:517\\nAA:542\\n' | streamctl produce flights -K :",
        ),
        (
            "Send a file, with compression and a header",
            "streamctl produce flights --file lines.txt -z zstd -H source=file",
        ),
        (
            "Copy a topic with its keys, headers and timestamps",
            "streamctl topic create copy --like flights",
        ),
        ("", "streamctl consume -e -o json flights | streamctl produce --json copy"),
        (
            "Copy to a topic with a different number of partitions, partitioning by key",
            "streamctl consume -e -o json flights | streamctl produce --json --repartition other",
        ),
    ),
    "consume": _page(
        "Reading records",
        ("Read from the beginning and wait for new records", "streamctl consume flights"),
        ("Read from the beginning and stop at the end", "streamctl consume flights --exit-at-end"),
        ("Read only new records", "streamctl consume flights -O end"),
        (
            "Print the partition, offset, key and value of the last ten records of each partition",
            "streamctl consume flights -O -10 -e -f '%p %o %k %s\\n'",
        ),
        (
            "Start an hour ago; or read only the last hour of one partition",
            "streamctl consume flights --since 1h",
        ),
        ("", "streamctl consume flights -p 0 -O @-1h:end"),
        ("Print records as JSON, for jq", "streamctl consume flights -c 1 -o json | jq ."),
    ),
    "group": _page(
        "Consumer groups and lag",
        ("Consume as a member of a group", "streamctl consume flights -g delays"),
        ("List all groups", "streamctl group list"),
        ("Watch a group's lag and how fast it is catching up", "streamctl group lag delays --watch"),
        ("Find out why a group is not catching up", "streamctl group explain delays"),
        ("Read the last two hours again", "streamctl group reset delays --by-duration 2h --dry-run"),
        ("", "streamctl group reset delays --by-duration 2h --yes"),
        ("Delete a group and its committed offsets", "streamctl group delete delays --yes"),
    ),
    "offset": _page(
        "Offsets, counts, deleting old records",
        ("Show the earliest and latest offset of each partition", "streamctl offset list flights"),
        ("Find the offsets of 24 hours ago", "streamctl offset list flights --at @-1d"),
        ("Count the records of the last hour", "streamctl records count flights --from @-1h"),
        ("Delete records older than a week", "streamctl records delete flights --before @-7d --dry-run"),
        ("", "streamctl records delete flights --before @-7d --yes"),
    ),
    "health": _page(
        "Cluster health",
        ("Check the cluster (exit code 10 if it is unhealthy)", "streamctl cluster health"),
        (
            "Wait for the cluster to become healthy after a restart",
            "streamctl cluster health --wait --timeout 120",
        ),
        ("List offline, under-replicated and moving partitions", "streamctl partition list --ill"),
        ("Show the brokers and their disk usage", "streamctl broker list --watch"),
        ("", "streamctl broker log-dirs"),
        ("Show the coordinators and their replication lag", "streamctl quorum status"),
        ("Verify that all replicas are identical", "streamctl partition verify flights"),
    ),
    "moves": _page(
        "Moving replicas and removing brokers",
        (
            "Preview what a reassignment would copy",
            "streamctl partition reassign -p flights:0=1,2,3 --dry-run",
        ),
        (
            "Reassign a partition and wait until it has moved",
            "streamctl partition reassign -p flights:0=1,2,3 --wait",
        ),
        (
            "Run a kafka-reassign-partitions plan with a throttle",
            "streamctl partition reassign --plan moves.json --throttle 10MiB",
        ),
        ("Watch the progress of reassignments", "streamctl partition reassignments --watch"),
        ("Cancel a reassignment", "streamctl partition cancel flights:0"),
        ("Use new brokers, and repair rack violations", "streamctl cluster rebalance --dry-run"),
        ("Drain a broker, or remove it permanently", "streamctl broker drain 3 --dry-run"),
        ("", "streamctl broker decommission 3"),
        ("Move leadership back to the preferred replicas", "streamctl partition elect"),
    ),
    "quorum": _page(
        "Coordinators",
        ("Show the active coordinator", "streamctl quorum status --watch"),
        ("Add or remove a coordinator", "streamctl quorum add 4 host-4:7101"),
        ("", "streamctl quorum remove 1 --dry-run"),
        ("Make another coordinator active", "streamctl quorum transfer 2"),
        (
            "Preview raising the feature level after upgrading every process",
            "streamctl cluster upgrade --dry-run",
        ),
    ),
    "context": _page(
        "Several clusters",
        (
            "Name your clusters; --danger adds a confirmation to destructive commands",
            "streamctl context add test localhost:7101 --use",
        ),
        ("", "streamctl context add prod a:7101,b:7101,c:7101 --danger"),
        ("Switch to a context, and back to the previous one", "streamctl context use prod"),
        ("", "streamctl context use -"),
        ("Run one command against another cluster", "streamctl topic list --context prod"),
        ("Show which cluster is in use, and why", "streamctl context show"),
    ),
    "bench": _page(
        "Benchmarks",
        ("Measure write throughput for ten seconds", "streamctl topic create speed"),
        ("", "streamctl bench produce speed --size 1000"),
        ("Measure read throughput", "streamctl bench consume speed"),
        ("Measure end-to-end latency", "streamctl bench latency speed --rate 50"),
    ),
    "script": _page(
        "In scripts",
        (
            "Use JSON output, which is complete and stable",
            "streamctl topic describe flights -o json | jq '.partitions[].isr'",
        ),
        ("Print one name per line", "streamctl partition list --ill -o name | wc -l"),
        (
            "Check the exit code: 3 is not found, 4 is unavailable",
            "streamctl topic describe flights > /dev/null || echo $?",
        ),
        ("Enable shell completion", "source <(streamctl completion bash)"),
        ("Show the traceback of a failure", "streamctl topic list --debug"),
    ),
    "files": _page(
        "Files of a broker or coordinator",
        ("Verify every checksum", "streamctl log verify log-dir"),
        ("Dump the records of a segment", "streamctl log dump segment.log --records"),
        ("Dump a coordinator's metadata log", "streamctl coordinator log dump log-dir"),
    ),
}
