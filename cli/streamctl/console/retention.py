"""The console's warnings about retention: readers that lose records, or delay their deletion."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from streamctl.cluster import Cluster
from streamctl.console.listing import topic_url
from streamctl.console.summaries import Finding, ranked
from streamctl.reports.problems import EVERY, Problem
from streamctl.reports.retention.notices import KIND, OF_READERS, abridged
from streamctl.reports.retention.survey import retention_notices
from streamkeep.errors import AuthenticationFailedError, StreamkeepError

CHECK_S = 5.0


async def check_retention(cluster: Cluster, topics: Collection[str]) -> list[Problem]:
    """Check with the user's own credentials, because a notice quotes settings and names other groups."""
    try:
        described = await cluster.admin.describe_topics(topics) if topics else []
    except AuthenticationFailedError:
        raise
    except StreamkeepError as error:
        cluster.warn(f"Retention was not checked: {error.message or error}")
        return []
    return await retention_notices(cluster, described, timeout_s=CHECK_S)


async def reader_findings(cluster: Cluster, name: str, topics: Collection[str]) -> list[Finding]:
    found = await check_retention(cluster, topics)
    return list(
        retention_findings([it for it in found if it.name == name or it.health_kind not in OF_READERS])
    )


def retention_findings(found: Sequence[Problem]) -> Iterator[Finding]:
    shown: set[str] = set()
    for each in abridged([each for each in found if each.kind == KIND]):
        if each.health_kind in OF_READERS:
            command = "" if each.command in shown else each.command
            shown.add(command)
            ending = ":" if command else " the command above for this topic." if each.command else "."
            subject = "Readers" if each.name == EVERY else f"Reader {each.name}"
            summary = each.problem.removesuffix(f" `{each.command}`")
            text = f"{subject} {summary}{ending}"
            yield ranked(Finding("idle", text, topic_url(each.topics[0], "groups"), "Topic", command), each)
        else:
            text = each.problem.replace("`", "")
            yield ranked(Finding("idle", f"{text[:1].upper()}{text[1:]}.", "/groups", "Groups"), each)
