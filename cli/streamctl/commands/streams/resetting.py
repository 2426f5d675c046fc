"""Checks a `streams reset`, and finds what it would lose."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from streamctl.errors import CommandError, ExitCode
from streamkeep import StreamkeepError, TopicPartition
from streamkeep.offsets import AtTime
from streamkeep.streams.runtime.rollback import StoredRecords, partition_counts
from streamkeep.streams.topology.about import About
from streamkeep.streams.topology.changes import time_text
from streamkeep.streams.topology.reprocessing import incomplete_steps, stream_topics

if TYPE_CHECKING:
    from streamctl.cluster import Cluster


async def check_steps(cluster: Cluster, name: str, about: About, steps: Sequence[str]) -> list[str]:
    """Return the warnings for a reset of these steps. Raises CommandError if one does not exist."""
    known = sorted({each.step for each in about.internal.values()})
    if unknown := [step for step in steps if step not in known]:
        raise CommandError(
            f"'{name}' has no step '{unknown[0]}'; it has {', '.join(known) or 'no stateful steps'}",
            ExitCode.NOT_FOUND,
        )
    topics = {topic: each for topic, each in about.internal.items() if each.step in steps}
    try:
        records = StoredRecords(cluster.client, name, await partition_counts(cluster.admin, topics))
        waiting = [topic for topic, each in topics.items() if await records.has_waiting(topic, each)]
    except StreamkeepError as error:  # State that cannot be read can still be dropped.
        return [f"Records that wait in these steps are lost, and could not be looked for: {error.message}"]
    return [
        f"Records that wait in {topic} are lost. To process them first, run the old version with --until end."
        for topic in waiting
    ]


async def check_time(
    cluster: Cluster, name: str, about: About, since_ms: int, *, accepts_empty: bool
) -> list[str]:
    """Return the warnings for a reset to a time. Raises CommandError if state would start empty unasked."""
    if since_ms > cluster.client.clock.now_ms():
        raise CommandError("--to-datetime must not be in the future", ExitCode.USAGE)
    since, warnings = time_text(since_ms), []
    if steps := ", ".join(incomplete_steps(about)):
        if not accepts_empty:
            raise CommandError(
                f"these steps would start empty, so their results would lack the records before {since}: "
                f"{steps}. Accept that with `streamctl streams reset {name} --to-datetime {since} "
                "--accept-empty`, or leave out --to-datetime to reprocess everything."
            )
        warnings.append(f"These steps start empty: {steps}.")
    for topic, count in (await partition_counts(cluster.admin, stream_topics(about))).items():
        if topic in about.sinks:
            warnings.append(f"{topic} is read from its present end, because the application writes it again.")
        elif await _may_lack_records(cluster, [TopicPartition(topic, it) for it in range(count)], since_ms):
            warnings.append(
                f"Records of {topic} from after {since} may have been deleted, so the first windows may be "
                "incomplete. A later time avoids that."
            )
    return warnings


async def _may_lack_records(cluster: Cluster, partitions: Sequence[TopicPartition], since_ms: int) -> bool:
    """Return whether a partition has lost records, and has none left from before the time."""
    admin = cluster.admin
    starts = (await admin.list_offsets(dict.fromkeys(partitions, "earliest"))).values_or_raise()
    trimmed = [each for each in partitions if starts[each].offset]
    firsts = (await admin.list_offsets(dict.fromkeys(trimmed, AtTime(0)))).values_or_raise()
    found = (await admin.list_offsets(dict.fromkeys(trimmed, AtTime(since_ms)))).values_or_raise()
    return any(firsts[each].offset == found[each].offset for each in trimmed)
