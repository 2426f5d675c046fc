"""The console's pages for listing and changing topics, and for a topic's partitions, groups and settings."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

import msgspec
from starlette.responses import HTMLResponse, Response

from streamctl.console.charts import history_chart
from streamctl.console.history import DISK, RATE
from streamctl.console.listing import (
    NOT_KNOWN,
    PAGE_ROWS,
    Grid,
    Shown,
    group_url,
    links,
    listing,
    rate_text,
    size,
    topic_url,
)
from streamctl.console.previews import shown_field
from streamctl.console.rendering import plural
from streamctl.console.retention import check_retention, retention_findings
from streamctl.console.routing import Done, Section, Values
from streamctl.console.snapshot import Snapshot
from streamctl.console.summaries import groups_grid, missing_groups, missing_topics, rate_cell, topic_states
from streamctl.console.visit import Visit
from streamctl.errors import CommandError, ExitCode
from streamctl.previews import Facts
from streamctl.reports.affected_jobs import record_deletion_warnings, topic_deletion_warnings
from streamctl.reports.facts import configuration_of, identity_of
from streamctl.reports.record_deletions import (
    Deletion,
    apply_deletions,
    deletions_summary,
    deletions_table,
    plan_deletions,
)
from streamctl.reports.retention.notices import holders_table
from streamctl.reports.setting_losses import losses_of_change
from streamctl.reports.topics import describe_topic, holders_of, partitions_table
from streamctl.reports.unknown import figure_text, or_unknown, total_text
from streamctl.selection.offset_grammar import Kind, Position
from streamctl.text import setting_text, size_text
from streamkeep.admin.settings import overrides_in, source_name
from streamkeep_common.holds import ends_hold
from streamkeep_common.settings.topic import TOPIC_SETTINGS
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings, TopicInfo

section = Section("Topics", "/topics", "M4 6h16M4 12h16M4 18h10")


_COLUMNS = ("TOPIC", "STATE", "PARTITIONS", "REPLICAS", "RECORDS", "SIZE", "RECORDS/S", "GROUPS")


@section.page("/topics", "topics.html")
async def topics(visit: Visit) -> Values:
    snapshot, history, wanted = await visit.snapshot(), visit.console.sampler.history, visit.text("q")
    readers, states = defaultdict(list), topic_states(snapshot)
    for group in snapshot.groups.values():
        for name in group.topics:
            readers[name].append(group.name)
    listed = [each for each in snapshot.topics.values() if visit.text("internal") or not each.is_internal]
    rows = [
        (
            *(each.name, states[each.name], each.partitions, each.replicas, or_unknown(each.records)),
            *(size(each.size_bytes), rate_cell(each, history), _readers_cell(readers[each.name], snapshot)),
        )
        for each in sorted(listed, key=lambda each: each.name)
        if wanted.strip().casefold() in each.name.casefold()
    ]
    return {
        "count": len(listed),
        "partitions": sum(each.partitions for each in listed),
        "size": total_text((each.size_bytes for each in listed), size_text),
        "missing": missing_topics(snapshot),
        "unhealthy": sum(states[each.name].tone in ("warn", "bad") for each in listed),
        "internal": sum(each.is_internal for each in snapshot.topics.values()),
        "topics": visit.listing(
            Grid(_COLUMNS, rows, ("PARTITIONS", "REPLICAS", "RECORDS", "SIZE", "GROUPS"))
        ),
    }


def _readers_cell(groups: Sequence[str], snapshot: Snapshot) -> Shown:
    return NOT_KNOWN if snapshot.lacks_groups and not groups else links(groups, group_url)


@section.page("/topics/{topic}/partitions", "topic_partitions.html")
async def partitions(visit: Visit) -> Values:
    described = await describe_topic(visit.cluster, visit.topic, with_holders=False)
    summary = (await visit.snapshot()).topics.get(visit.topic)
    history, span, charts = visit.console.sampler.history, visit.text("span"), []
    if summary is not None:
        rate, disk = {"all partitions": [(RATE, summary.name)]}, {"all replicas": [(DISK, summary.name)]}
        charts = [
            history_chart(history, span, "Records in per second", rate_text(summary.rate), rate),
            history_chart(
                history, span, "Disk used", figure_text(summary.disk_bytes, size_text), disk, unit="bytes"
            ),
        ]
    return {
        "summary": summary,
        "charts": charts,
        "shown": shown_field(await _identity(visit)),
        "partitions": visit.listing(partitions_table(described)),
    }


@section.page("/topics/{topic}/groups", "topic_groups.html")
async def groups(visit: Visit) -> Values:
    holders = await holders_of(visit.cluster_with_gaps, await visit.cluster.topic(visit.topic))
    snapshot = await visit.snapshot()
    readers = [each for each in snapshot.groups.values() if visit.topic in each.topics]
    grid = groups_grid(readers, visit.console.sampler.history)
    return {
        "summary": snapshot.topics.get(visit.topic),
        "groups": visit.listing(grid),
        "missing": missing_groups(snapshot),
        "holders": visit.listing(holders_table(holders), "holders"),
        "retention": list(retention_findings(await check_retention(visit.cluster, [visit.topic]))),
    }


@section.page("/topics/{topic}/settings", "topic_settings.html")
async def settings(visit: Visit) -> Values:
    topic = await visit.cluster.topic(visit.topic)
    found = sorted(topic.settings, key=lambda each: each.name)

    def grid(*, defaults: bool) -> Grid:
        rows = [
            (each.name, setting_text(each.name, each.value), _description(each.name))
            for each in found
            if (source_name(each) != "topic") == defaults
        ]
        return Grid(("SETTING", "VALUE", "DESCRIPTION"), rows)

    return {
        "summary": (await visit.snapshot()).topics.get(visit.topic),
        "names": {it.name: f"{it.name} (now {setting_text(it.name, it.value) or 'empty'})" for it in found},
        "shown": shown_field(identity_of(topic)),
        "changed": visit.listing(grid(defaults=False), "changed"),
        "defaults": visit.listing(grid(defaults=True), "defaults"),
    }


def _description(name: str) -> str:
    """Return what a topic setting does, or "" for one that only a newer cluster has."""
    return TOPIC_SETTINGS[name].doc.replace("`", "") if name in TOPIC_SETTINGS else ""


async def _identity(visit: Visit) -> Facts:
    return identity_of(await visit.cluster.topic(visit.topic))


async def _configuration(visit: Visit) -> Facts:
    return configuration_of(await visit.cluster.topic(visit.topic))


@section.action("/topics", shows=None)
async def create(visit: Visit) -> Done:
    name, counts = visit.required("name"), [visit.number("partitions"), visit.number("replicas")]
    if 0 in counts:
        raise CommandError("a topic needs at least one partition and one replica", ExitCode.USAGE)
    await visit.cluster.admin.create_topic(
        name,
        partitions=counts[0] or 0,
        replication_factor=counts[1] or 0,
        settings={setting: value.strip() for setting, value in visit.pairs("settings")},
    )
    return Done(f"Created topic {name}.", topic_url(name))


@section.route("POST", "/topics/{topic}/settings/plan")
async def plan_setting(visit: Visit) -> Response:
    """Validate a change, and return the form that makes it. The form asks first if records would be lost."""
    topic, change = await visit.cluster.topic(visit.topic), _setting_change(visit)
    warnings = await losses_of_change(visit.cluster, topic, change)
    if topic.deletion_hold.cause and ends_hold(change, overrides_in(topic)):
        warnings.append("This ends the topic's hold on deletion, so its retention applies again.")
    return _change_form(visit, topic, "alter", "settings", ("setting", "value"), warnings=warnings)


@section.action("/topics/{topic}/settings", shows=_configuration)
async def alter(visit: Visit) -> Done:
    change = _setting_change(visit)
    await _refuse_unconfirmed_losses(visit, change)
    await visit.cluster.admin.alter_topic_settings(visit.topic, set=change.set, unset=change.unset)
    name = visit.required("setting")
    return Done(f"Set {name} to {change.set.get(name, 'its default')}.", topic_url(visit.topic, "settings"))


@section.route("POST", "/topics/{topic}/partitions/plan")
async def plan_partitions(visit: Visit) -> Response:
    """Like `plan_setting`. The form asks first if the keys of a compacted topic would be stranded."""
    topic, total = await visit.cluster.topic(visit.topic), visit.required_number("partitions")
    warnings = await losses_of_change(visit.cluster, topic, AlterTopicSettings(), partitions=total)
    return _change_form(visit, topic, "add", "partitions", ("partitions",), warnings=warnings)


@section.action("/topics/{topic}/partitions", shows=_configuration)
async def add_partitions(visit: Visit) -> Done:
    total = visit.required_number("partitions")
    await _refuse_unconfirmed_losses(visit, AlterTopicSettings(), partitions=total)
    await visit.cluster.admin.add_partitions(visit.topic, total)
    return Done(
        f"Topic {visit.topic} now has {plural(total, 'partition')}.", topic_url(visit.topic, "partitions")
    )


def _setting_change(visit: Visit) -> AlterTopicSettings:
    name, value = visit.required("setting"), visit.text("value").strip()
    if value:
        return AlterTopicSettings(name=visit.topic, set={name: value})
    return AlterTopicSettings(name=visit.topic, unset=[name])


def _change_form(
    visit: Visit, topic: TopicInfo, dialog: str, tab: str, fields: Sequence[str], *, warnings: list[str]
) -> Response:
    values = {name: visit.text(name) for name in fields}
    action, shown = topic_url(visit.topic, tab), shown_field(configuration_of(topic), visit.text("shown"))
    return HTMLResponse(
        visit.render(
            "parts/change_plan.html",
            dialog=dialog,
            action=action,
            fields=values,
            warnings=warnings,
            shown=shown,
        )
    )


async def _refuse_unconfirmed_losses(
    visit: Visit, change: AlterTopicSettings, *, partitions: int | None = None
) -> None:
    if visit.text("confirmed"):
        return
    topic = await visit.cluster.topic(visit.topic)
    if losses := await losses_of_change(visit.cluster, topic, change, partitions=partitions):
        raise CommandError(f"{' '.join(losses)} Nothing was changed; open the dialog again", ExitCode.USAGE)


@section.route("GET", "/topics/{topic}/empty")
async def plan_emptying(visit: Visit) -> Response:
    """Preview `records delete --before end`, with the form fields that delete exactly those records."""
    topic = await visit.cluster.topic(visit.topic)
    planned = await plan_deletions(visit.cluster, [topic.name], Position(Kind.END))
    ends = {each.topic_partition: each.before_offset for each in planned if each.records}
    table = deletions_table(planned[:PAGE_ROWS])
    values = {
        "summary": deletions_summary(planned),
        "deletions": listing(Grid(table.columns[1:], [row[1:] for row in table.rows]), "", {}),
        "unlisted": max(0, len(planned) - PAGE_ROWS),
        "warnings": await record_deletion_warnings(visit.cluster, ends),
        "plan": msgspec.json.encode(planned).decode(),
        "shown": shown_field(identity_of(topic)),
    }
    return HTMLResponse(visit.render("parts/emptying.html", **values))


@section.action("/topics/{topic}/empty", shows=_identity)
async def empty(visit: Visit) -> Done:
    visit.confirm(visit.topic)
    stale = CommandError(
        "nothing was deleted, because this topic has not been previewed; open the dialog again",
        ExitCode.USAGE,
    )
    try:
        planned = msgspec.json.decode(visit.text("plan"), type=list[Deletion])
    except msgspec.DecodeError:
        raise stale from None
    if any(it.topic_partition.topic != visit.topic for it in planned):
        raise stale
    done = await apply_deletions(visit.cluster, planned)
    return Done(f"Deleted {deletions_summary(done)}.", topic_url(visit.topic))


@section.route("GET", "/topics/{topic}/losses")
async def losses(visit: Visit) -> Response:
    """Count the jobs that deleting the topic would drop."""
    topic = await visit.cluster.topic(visit.topic)
    warnings = await topic_deletion_warnings(visit.cluster, [topic.name])
    return HTMLResponse(
        visit.render("parts/losses.html", warnings=warnings, shown=shown_field(identity_of(topic)))
    )


@section.action("/topics/{topic}/delete", shows=_identity)
async def delete(visit: Visit) -> Done:
    visit.confirm(visit.topic)
    await visit.cluster.admin.delete_topic(visit.topic)
    return Done(f"Deleted topic {visit.topic}.", section.path)
