"""Suspends the retention of restored topics, and applies it again when the operator says so.

Retention goes by the age of the records, so it would delete some of them as soon as they are restored.
"""

from __future__ import annotations

from collections.abc import Collection

from streamkeep.admin.mirror_topics import alter_mirrors
from streamkeep.backup.plans import held_limits
from streamkeep.backup.reports import BackupError
from streamkeep.client import Client
from streamkeep.mirror.catalog import admin_of, describe_topics
from streamkeep.mirror.operations.plans import change_to
from streamkeep_common.findings import listed
from streamkeep_proto.v1.metadata_pb2 import TOPIC_WRITABLE


async def apply_retention(
    client: Client, topics: Collection[str] = (), *, keep: bool = False, dry_run: bool = False
) -> dict[str, dict[str, str]]:
    """Give these restored topics (default: all) the retention that they had in their backup, and return it.

    With `keep`, they keep their records for good instead. Raises BackupError for a topic whose retention is
    not suspended.
    """
    if isinstance(topics, str):
        raise TypeError("topics must be a collection of names, not one string")
    found = await describe_topics(client, lambda each: not topics or each.name in topics)
    limits = {name: held for name, each in found.items() if (held := held_limits(each))}
    if others := set(topics).difference(limits):
        raise BackupError(
            f"no restore has suspended the retention of {listed(others)}",
            advice="`streamctl cluster health` lists the topics for which one has.",
        )
    for name in () if dry_run else limits:
        if not keep:
            await admin_of(client).alter_topic_settings(name, set=limits[name])
        await alter_mirrors(client, [change_to(TOPIC_WRITABLE, found[name])])
    return limits
