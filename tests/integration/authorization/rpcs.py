"""Every RPC, its row in docs/reference/access-control.md, and a harmless request for it."""

import importlib
import re

from streamkeep_common import methods
from streamkeep_common.seams import StreamMethod, UnaryMethod
from tests.support.record_batches import encode_batch
from tests.support.source import ROOT

PAGES = ("docs/operations/authorization.md", "docs/reference/access-control.md")
DOCUMENT = "\n".join((ROOT / page).read_text() for page in PAGES)

_BY_PATH = {
    each.path: each for each in vars(methods).values() if isinstance(each, UnaryMethod | StreamMethod)
}
RPCS = {
    method.name: _BY_PATH[f"/{service.full_name}/{method.name}"]
    for proto in sorted((ROOT / "protos").rglob("*.proto"))
    for service in importlib.import_module(
        f"streamkeep_proto.v1.{proto.stem}_pb2"
    ).DESCRIPTOR.services_by_name.values()
    for method in service.methods
}

TABLE = {
    name: set(allowed.split(", "))
    for names, allowed in re.findall(r"^\| (`[A-Z].*?) \| .* \| (.*) \|$", DOCUMENT, re.MULTILINE)
    for name in re.findall(r"\w+", names)
}

GROUP, TRANSACTIONAL_ID = "billing", "checkout"
LISTED = {
    "ListTopics": "orders",
    "DescribeLogDirs": "orders",
    "ListGroups": GROUP,
    "ListTransactions": TRANSACTIONAL_ID,
}
"""What a filtered answer must name for the RPC to count as allowed."""


def _special_fields(topic, topic_id):
    partition = {"topic_id": topic_id}
    offsets = {"group": GROUP, "topics": [partition | {"partitions": [{}]}]}
    batch = encode_batch(values=[b"v"], timestamps_ms=[1], producer_id=999, producer_epoch=0, base_sequence=0)
    return {
        "Login": {"scram": "n,,n=reader,r=0123456789abcdef"},
        "Produce": {"batches": [partition | {"batch": batch}]},
        "Fetch": {"start": [partition | {"subscription": 1, "credit_bytes": 1}]},
        "ListOffsets": {"partitions": [partition]},
        "DeleteRecords": {"partitions": [partition]},
        "HashReplicas": {"replicas": [partition]},
        "CreateTopics": {"topics": [{"name": topic}]},
        "AddPartitions": {"topics": [{"name": topic}]},
        "AlterTopicSettings": {"topics": [{"name": topic}]},
        "AlterMirrors": {"changes": [partition]},
        "MirrorAppend": {"start": [partition | {"subscription": 1}]},
        "MemberSession": {
            "join": {
                "group": GROUP,
                "member_id": "gone",
                "member_epoch": 1,
                "subscription": {"topics": [topic]},
            }
        },
        "Arbitrate": {"consumers": [bytes(16)], "events": ["SESSION_CLAIMING"]},
        "AlterQueue": {"queue": GROUP},
        "DescribeQueue": {"queue": GROUP},
        "DescribeGroupConfigs": {"group": GROUP},
        "AlterGroupConfigs": {"group": GROUP},
        "CommitOffsets": offsets,
        "StageOffsets": offsets,
        "FetchOffsets": {"groups": [{"group": GROUP}]},
        "DeleteOffsets": {"group": GROUP, "topics": [partition]},
    }


def request_for(rpc, topic, topic_id):
    common = {
        "names": [topic],
        "topic_id": topic_id,
        "groups": [GROUP],
        "transactional_id": TRANSACTIONAL_ID,
        "transactional_ids": [TRANSACTIONAL_ID],
        "validate_only": True,
    }
    kind = RPCS[rpc].request_type
    fields = {name: value for name, value in common.items() if name in kind.DESCRIPTOR.fields_by_name}
    return kind(**fields | _special_fields(topic, topic_id).get(rpc, {}))
