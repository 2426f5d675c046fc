"""Warns of a change to `retain_for` that leaves readers out, as when a second team sets only its own name."""

from __future__ import annotations

from collections.abc import Sequence

from streamctl.cluster import Cluster
from streamctl.reports.retention.notices import alter_command
from streamctl.reports.retention.readers import Reader
from streamctl.reports.topics import holders_of
from streamctl.text import counted
from streamkeep.admin.settings import overrides_in
from streamkeep_common.settings.topic import RETAIN_FOR, retained_for
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo


async def removal_losses(cluster: Cluster, topic: TopicInfo, after: Sequence[str]) -> list[str]:
    """Say whom the topic stops waiting for with this `retain_for`. If they have finished, only warn."""
    before = retained_for(overrides_in(topic))
    if not (names := set(before) - set(after)):
        return []
    removed = [each for each in await holders_of(cluster, topic, only_named=True) if each.name in names]
    command = alter_command(topic.name, RETAIN_FOR, ",".join(dict.fromkeys((*before, *after))))
    text = (
        f"With this retain_for, topic '{topic.name}' deletes records without waiting for "
        f"{', '.join(map(reader_text, removed))}. To wait for all readers, run `{command}`."
    )
    if any(each.unread_count() or not each.is_measured for each in removed):
        return [text]
    cluster.warn(text)
    return []


def reader_text(reader: Reader) -> str:
    if not reader.is_measured:
        return f"{reader.name} (progress unknown)"
    if overdue := sum(reader.overdue().values()):
        return f"{reader.name} (which keeps {counted(overdue, 'record')} beyond retention)"
    return f"{reader.name} ({counted(reader.unread_count(), 'unread record')})"
