"""Authorizes the topics in an offset commit, whether it arrives as a unary call or on a member's stream."""

from __future__ import annotations

from streamkeep_common.access.caller import Caller
from streamkeep_common.access.rules import check_count, replace_items
from streamkeep_common.authorization.terms import READ
from streamkeep_common.errors import to_proto
from streamkeep_proto.v1.groups_pb2 import CommitFailure, CommitOffsetsRequest, SessionCommit


def drop_unreadable(caller: Caller, commit: CommitOffsetsRequest | SessionCommit) -> list[CommitFailure]:
    """Remove the topics that the caller may not read from an offset commit.

    Returns an authorization failure for each partition that was removed.
    """
    check_count(len(commit.topics))
    check_count(sum(len(topic.partitions) for topic in commit.topics))
    checked = [(topic, caller.check_topic_id(READ, topic.topic_id)) for topic in commit.topics]
    failures = [
        CommitFailure(topic_id=topic.topic_id, partition=each.partition, error=to_proto(refusal))
        for topic, refusal in checked
        if refusal is not None
        for each in topic.partitions
    ]
    if failures:
        replace_items(commit.topics, (topic for topic, refusal in checked if refusal is None))
    return failures
