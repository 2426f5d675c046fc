"""Refuses a start after which an application would add up results that repeat or replace earlier ones.

These results have no header to stop their reader, so the applications' descriptions are compared.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping

from streamkeep._cluster.client import Client
from streamkeep._topics.applications import Application, find_applications, read_from
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.streams.engine.recounts import counted_topics, refusals_of_replaceable_rows
from streamkeep.streams.errors import Refusal
from streamkeep.streams.options import Options
from streamkeep.streams.runtime.registry import Registry
from streamkeep.streams.runtime.rollback import StoredRecords
from streamkeep.streams.topology.consent import how_to_accept, token_for
from streamkeep.streams.topology.graph import Graph


async def all_applications(client: Client) -> list[Application]:
    topics = [each.name for each in await ClusterAdmin(client).list_topics()]
    return await find_applications(topics, lambda each: read_from(client, each))


async def check_totals(client: Client, graph: Graph, known: Container[str]) -> list[Refusal]:
    """Refuse the aggregates of another application's running totals, unless their changelogs are `known`."""
    new, refusals = [it for it in graph.steps if it.topic not in known], list[Refusal]()
    for topic in sorted(counted_topics(new) - graph.output_topics):
        policy = (await ClusterAdmin(client).describe_topic_settings(topic))["cleanup_policy"].value
        if "compact" in policy and any(topic in it.totals for it in await all_applications(client)):
            refusals += refusals_of_replaceable_rows(topic, new)
    return refusals


async def check_repeats(
    client: Client, graph: Graph, existing: Mapping[str, int], options: Options, *, is_whole: bool
) -> list[Refusal]:
    """Refuse an application that is new or reset, if a reader would add its results to the earlier ones.
    It is such a reader itself only if it reads its own topics whole."""
    records = StoredRecords(client, graph.app, existing)
    used = {it for it in graph.output_topics if any((await records.ends(it)).values())}
    if not used or (token := token_for(graph.app, "repeat")) in options.accepted:
        return []
    refusals = await refusals_of_readers(client, graph.app, used, await all_applications(client))
    if is_whole:
        refusals += [_counted_again(it, graph.app) for it in sorted(used & counted_topics(graph.steps))]
    consent = f"If this start writes other results, {how_to_accept(token)}."
    return [Refusal(fault, f"{remedy} {consent}") for fault, remedy in refusals]


async def refusals_of_readers(
    client: Client, writer: str, topics: set[str], applications: Iterable[Application]
) -> list[tuple[str, str]]:
    """Return a fault and its remedy for each other application that adds up one of the topics, or may."""
    found = []
    for reader in (it for it in applications if it.name != writer):
        for topic in sorted(topics & reader.inputs):
            if topic in (reader.counted or ()):
                found.append(_counted_again(topic, reader.name))
            elif reader.counted is None and await _may_add_up(client, reader.name):
                fault, remedy = _counted_again(topic, reader.name, "may")
                step = f"Start '{reader.name}' once on 0.9.0 or later, which records what it adds up."
                found.append((fault, f"{step} If it does add up this topic: {remedy}"))
    return found


async def _may_add_up(client: Client, app: str) -> bool:
    about = await Registry(client, app).about()
    return about is not None and any(it.kind in ("window", "other") for it in about.internal.values())


def _counted_again(topic: str, reader: str, verb: str = "would") -> tuple[str, str]:
    return (
        f"topic '{topic}' has results already, and application '{reader}' {verb} count them again if they "
        "are repeated, as after a reset or under a new name",
        f"Delete the topic and reset '{reader}', or write to a new topic.",
    )
