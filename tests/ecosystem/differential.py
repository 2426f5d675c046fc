"""Runs one client script against Apache Kafka and against Streamkeep, and compares results and error codes.

It fails for a difference that is not listed here, and for a listed one that has disappeared. Every listed
difference is described in docs/reference/kafka-compatibility.md, docs/reference/share-groups.md or
docs/guides/kafka-clients.md.
"""

import sys
import tempfile
from pathlib import Path

from streamkeep_broker.kafka.configs import IGNORED_CONFIGS, TOPIC_CONFIGS
from tests.bench.peers.kafka import Kafka
from tests.ecosystem import (
    admin_script,
    batch_script,
    config_script,
    script,
    session_script,
    share_script,
    transaction_script,
)
from tests.support.kafka.cluster import InProcessKafkaCluster
from tests.support.kafka.java import KAFKA, QUICK_START, VERSION

SCENARIOS = (
    *script.SCENARIOS,
    *transaction_script.SCENARIOS,
    *batch_script.SCENARIOS,
    *admin_script.SCENARIOS,
    *session_script.SCENARIOS,
    *share_script.SCENARIOS,
    *config_script.SCENARIOS,
)

DOCUMENTED = {
    "creating_topics: colliding name": ["NONE", "NONE"],
    "creating_topics: default partitions": ["NONE", ("NONE", 6, False)],
    "topic_configs: segment.bytes=100": ["NONE", ("100", 1)],
    "altering_configs: broker": ["INVALID_REQUEST"],
    "listings: config resources []": [("NONE", [(2, "listed"), (4, "1")])],
    "negative_commits: -2": ["NONE", ("NONE", [("replayed", "NONE", 1, "")])],
    "negative_commits: -3": ["NONE", ("NONE", [("replayed", "NONE", -1, "")])],
    "refused_configs: default without a counterpart": ["INVALID_REQUEST"],
    "refused_configs: default of one broker": ["INVALID_REQUEST"],
    "refused_configs: delete the default min ISR": ["NONE"],
    "refused_configs: message.timestamp.difference.max.ms=3600000": ["NONE"],
    "refused_configs: remote.log.copy.disable=true": ["INVALID_CONFIG"],
    "refused_configs: remote.log.delete.on.disable=true": ["INVALID_CONFIG"],
    "compacted_batches: merges batches": [True],
    "transactional_batches: read_committed": [
        [
            (kind, offset, offset, [offset])
            for kind, offset in zip(
                ("transactional", "commit", "abort", "transactional", "commit"), (0, 1, 3, 4, 5), strict=True
            )
        ]
    ],
    "transactional_batches: aborted transactions": [[]],
    "describing_the_quorum: time of the last fetch is known": [False],
    "client_quotas: filter [('topic', 2, None)]": [("INVALID_REQUEST", [])],
    "client_quotas: {'request_percentage': 50}": ["INVALID_REQUEST"],
    "client_quotas: address": ["INVALID_REQUEST"],
    "refused_joins: session of 2000 ms": ["MEMBER_ID_REQUIRED"],
    "transactions_v1: batch of the last transaction": [("OUT_OF_ORDER_SEQUENCE_NUMBER", -1)],
    "transactions_v1: stored epoch": [2],
    "refused_heartbeats: unknown group": ["UNKNOWN_MEMBER_ID", "UNKNOWN_MEMBER_ID"],
    "reconciling: commit of another member's partition": ["STALE_MEMBER_EPOCH"],
    "share_defaults: share.auto.offset.reset": [("earliest", 5)],
    "share_defaults: share.isolation.level": [("read_committed", 5)],
    "share_configs: share.record.lock.duration.ms=60001": ["NONE"],
    "share_configs: share.isolation.level=read_uncommitted": ["INVALID_CONFIG"],
    "share_configs: share.partition.max.record.locks=200": ["INVALID_CONFIG"],
    "share_start: between the assignment and the first fetch": [([], [(2, 3, 1)])],
    "share_isolation: aborted and committed": [[(2, 2, 1)]],
    "share_window: last offset behind a held record": [2_999],
    "share_window: a batch above MaxRecords": [[(0, 2, 1)]],
    "share_acknowledgements: beyond the end": [["INVALID_RECORD_STATE"]],
    "share_acknowledgements: a record as a gap": [[], ([], [(7, 7, 2)])],
    "share_limit: records delivered together": [[100, 100, 100, 100, 1]],
    "share_limit: dropped": [[100]],
    "share_configs: errors.deadletterqueue.topic.name=dlq.a b": ["INVALID_CONFIG"],
    **{f"share_dead_letters: lag without {it}": [[1]] for it in ("dlq.closed", "unprefixed", "dlq.missing")},
}
"""What Streamkeep answers where it deliberately differs."""

ONLY_IN_KAFKA = {f"topic_configs: default {name}" for name in IGNORED_CONFIGS}
ONLY_HERE = {f"topic_configs: default {name}" for name in TOPIC_CONFIGS if name.startswith("streamkeep.")}


def observe_kafka():
    KAFKA.fetch()
    with tempfile.TemporaryDirectory(prefix="streamkeep-kafka-") as work:
        kafka = Kafka(Path(work), jvm=QUICK_START)
        try:
            kafka.start()
            return script.observe(kafka.bootstrap, SCENARIOS)
        finally:
            kafka.stop()


def verdict(name, theirs, ours):
    if name in DOCUMENTED:
        return "documented" if ours == DOCUMENTED[name] != theirs else "UNEXPECTED"
    if (ours is None and name in ONLY_IN_KAFKA) or (theirs is None and name in ONLY_HERE):
        return "documented"
    return "equal" if ours == theirs and not name.endswith("ended early") else "UNEXPECTED"


def main():
    with InProcessKafkaCluster(broker_settings={"compaction_check_ms": "200"}) as cluster:
        ours = script.observe(cluster.kafka_address, SCENARIOS)
    theirs = observe_kafka()
    names = [*dict.fromkeys([*theirs, *ours, *DOCUMENTED])]
    verdicts = [verdict(name, theirs.get(name), ours.get(name)) for name in names]
    for name, found in zip(names, verdicts, strict=True):
        if found == "UNEXPECTED":
            print(f"{name}\n  Kafka:      {theirs.get(name)}\n  Streamkeep: {ours.get(name)}")
    print(
        f"{len(names)} observations compared with Kafka {VERSION}: {verdicts.count('equal')} equal, "
        f"{verdicts.count('documented')} documented differences, {verdicts.count('UNEXPECTED')} unexpected"
    )
    return 1 if "UNEXPECTED" in verdicts else 0


if __name__ == "__main__":
    sys.exit(main())
