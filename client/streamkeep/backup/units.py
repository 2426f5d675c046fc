"""Tells which Streams applications and connectors a backup divides, and which a restore affects."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from functools import partial

from streamkeep.applications import (
    CONNECT_OFFSETS_TOPIC,
    Application,
    Connector,
    Rows,
    find_applications,
    find_connectors,
    read_from,
)
from streamkeep.backup import findings
from streamkeep.backup.archive import Backup
from streamkeep.client import Client
from streamkeep.mirror.catalog import describe_topics
from streamkeep_common.findings import Finding, listed
from streamkeep_common.mirroring import is_being_restored


async def divided_by_backup(
    client: Client, selected: Collection[str], left_out: Collection[str]
) -> list[str]:
    """Return a warning for each application of which a backup has some topics, but not all."""
    found = await find_applications({*selected, *left_out}, partial(read_from, client)) if left_out else []
    return [
        f"the backup has only a part of the Streams application {each.name}, without {listed(lacking)}"
        for each in found
        if (lacking := each.topics.intersection(left_out)) and not each.topics.isdisjoint(selected)
    ]


async def affected_by_restore(
    client: Client, backup: Backup, restored: Collection[str], groups: Collection[str]
) -> list[Finding]:
    """Name each application and connector, of the cluster or the backup, that uses these topics or groups."""
    described = await describe_topics(
        client,
        lambda each: (
            each.name.endswith((".about", ".offsets", ".state", ".keyed")) or each.name.startswith("__")
        ),
    )
    readable = {name for name, each in described.items() if not is_being_restored(each.mirror)}

    async def read(topic: str) -> Rows:
        return {**await backup.rows(topic), **(await read_from(client, topic) if topic in readable else {})}

    names = {*described, *backup.info.topics, *backup.stored.scope.left_out}
    return [
        *_of_applications(await find_applications(names, read), set(restored), groups),
        *_of_connectors(await find_connectors(names, read), set(restored)),
    ]


def _of_applications(
    found: Iterable[Application], restored: set[str], groups: Collection[str]
) -> Iterator[Finding]:
    for each in found:
        if each.name in groups or not restored.isdisjoint(each.topics):
            others = sorted(each.topics - restored)
            yield from (findings.APPLICATION_DIVIDED(group=each.name, topic=topic) for topic in others)
            if not others:
                yield findings.APPLICATION_WHOLE(group=each.name)


def _of_connectors(found: Iterable[Connector], restored: set[str]) -> Iterator[Finding]:
    for each in found:
        if each.is_sink:
            if any(map(each.reads, restored)) or each.dead_letters in restored:
                yield findings.CONNECTOR_REWOUND(item=each.name)
        elif CONNECT_OFFSETS_TOPIC not in restored:
            yield findings.SOURCE_AHEAD(item=each.name)
        else:
            yield (findings.POSTGRES_SOURCE if each.plugin == "postgres" else findings.CONNECTOR_REWOUND)(
                item=each.name
            )
