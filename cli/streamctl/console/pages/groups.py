"""The console's pages for consumer groups: explain their lag, reset their offsets, and delete them."""

from __future__ import annotations

import re
from dataclasses import replace

import msgspec
from starlette.responses import HTMLResponse, Response

from streamctl.console.charts import history_chart
from streamctl.console.history import LAG
from streamctl.console.listing import PAGE_ROWS, Grid, Shown, group_url, listing, topic_url
from streamctl.console.previews import shown_field
from streamctl.console.records.positions import typed_position
from streamctl.console.rendering import number_text, plural
from streamctl.console.retention import reader_findings
from streamctl.console.routing import Done, Section, Values
from streamctl.console.summaries import groups_grid, lag_total, missing_groups, progress_sentence, queues_grid
from streamctl.console.visit import Visit
from streamctl.errors import CommandError, ExitCode
from streamctl.previews import Facts
from streamctl.reports.affected_jobs import group_deletion_warnings
from streamctl.reports.facts import group_facts
from streamctl.reports.group_diagnosis import diagnose_group
from streamctl.reports.group_resets import (
    Reset,
    Target,
    apply_resets,
    plan_resets,
    reset_warning,
    resets_table,
)
from streamctl.reports.groups import (
    GroupView,
    configs_table,
    describe_group,
    lag_table,
    members_table,
    state_text,
    unit_of,
)
from streamctl.reports.share_groups import queues_table
from streamctl.reports.unknown import UNKNOWN, total_text
from streamctl.selection.offset_grammar import OffsetRange, refuse_misread_time
from streamkeep.admin.share_groups import is_share_group
from streamkeep_common.queues import PROTOCOL_TYPE as QUEUE_PROTOCOL_TYPE

_ICON = "M9 11a3 3 0 1 0 0-7 3 3 0 0 0 0 7M2 20c0-8 14-8 14 0M16 4c4 1 4 6 0 7M19 15c2 1 3 3 3 5"
_SHIFT = re.compile(r"[-+]?[0-9]{1,18}")
section = Section("Groups", "/groups", _ICON)


@section.page("/groups", "groups.html")
async def groups(visit: Visit) -> Values:
    snapshot = await visit.snapshot()
    found, wanted = snapshot.groups.values(), visit.text("q").strip().casefold()
    matching = [each for each in found if wanted in each.name.casefold()]
    return {
        "count": len(found),
        "falling_behind": sum(each.is_falling_behind for each in found),
        "lag": lag_total(found, snapshot),
        "missing": missing_groups(snapshot),
        "is_bound": any(each.is_bound for each in found),
        "groups": visit.listing(groups_grid(matching, visit.console.sampler.history)),
    }


@section.page("/group", "group.html")
async def group(visit: Visit) -> Values:
    name = visit.required("name")
    diagnosis = await diagnose_group(visit.cluster, name)
    view, summary = diagnosis.group, (await visit.snapshot()).groups.get(name)
    if summary is not None and summary.state == UNKNOWN:  # The user's own answer is newer than the sampler's.
        summary = None
    lines = {} if summary is None else {"lag": [(LAG, name)]}
    # The sampler also knows of topics that the group has left before its first commit.
    is_whole = summary is None or summary.lag is not None
    lag = total_text([view.lag], number_text, is_whole=is_whole and view.is_measured)
    chart = history_chart(visit.console.sampler.history, visit.text("span"), "Lag", lag, lines)
    if summary is not None and summary.lag is not None:
        summary = replace(summary, lag=view.whole_lag, is_bound=view.is_bound, members=len(view.info.members))
    return {
        "name": name,
        "state": state_text(view.info.state),
        "lead": diagnosis.summary() if summary is None else progress_sentence(summary),
        "retention": await reader_findings(visit.cluster, name, {each.topic for each in view.partitions}),
        "causes": diagnosis.causes,
        "summary": summary,
        "topics": sorted({each.topic for each in view.partitions}),
        "chart": None if summary is not None and summary.is_partial else chart,
        "partitions": visit.listing(_lag_grid(view), "partitions"),
        "members": visit.listing(members_table(view.info.members), "members"),
        "is_shared": is_share_group(view.info),
        "is_queue": view.info.protocol_type == QUEUE_PROTOCOL_TYPE,
        "queues": visit.listing(queues_grid(queues_table(view.queues)), "queues"),
        "configs": visit.listing(configs_table(view), "configs"),
    }


def _lag_grid(view: GroupView) -> Grid:
    """Link each committed offset to the records from there on."""
    table, rows = lag_table(view), []
    for each, row in zip(view.partitions, table.rows, strict=True):
        cells: dict[str, object] = dict(zip(table.columns, row, strict=True))
        if each.committed is not None:
            href = topic_url(each.topic, partition=each.partition, **{"from": each.committed})
            cells["COMMITTED"] = Shown(f"{each.committed:,}", each.committed, href)
        rows.append(list(cells.values()))
    return Grid(table.columns, rows, table.optional)


@section.route("POST", "/group/plan")
async def plan(visit: Visit) -> Response:
    """Preview a reset of a group's offsets, with a form that commits exactly the previewed offsets."""
    name, target = visit.required("name"), _target(visit)
    view = await describe_group(visit.cluster, name)
    planned = await plan_resets(visit.cluster, name, _names(visit, view), target)
    shown = shown_field(await _facts_of(visit, planned))
    changed = {each.topic_partition for each in planned}
    others = [each for each in view.partitions if (each.topic, each.partition) not in changed]
    values = {
        "name": name,
        "resets": listing(resets_table(planned[:PAGE_ROWS]), "", {}),
        "warning": await reset_warning(visit.cluster, name, planned),
        "unlisted": max(0, len(planned) - PAGE_ROWS),
        "shown": shown,
        "plan": msgspec.json.encode(planned).decode(),
        "lag": sum(each.lag for each in planned) + sum(each.lag or 0 for each in others) + view.redriven,
        "is_bound": any(each.is_bound for each in planned) or any(each.is_bound for each in others),
        "unit": unit_of(view.info),
        "other_lag": sum(each.lag or 0 for each in others),
        "is_lag_known": all(each.lag is not None for each in others),
    }
    return HTMLResponse(visit.render("parts/plan.html", **values))


def _target(visit: Visit) -> Target:
    position, shift = visit.text("position").strip(), visit.text("shift").strip()
    if position and shift:
        raise CommandError("give either a position or a shift, not both", ExitCode.USAGE)
    if shift:
        if not _SHIFT.fullmatch(shift):
            raise CommandError(f"the shift must be a whole number, not '{shift[:40]}'", ExitCode.USAGE)
        return Target(None, int(shift))
    if (wanted := typed_position(position, round(visit.now_s * 1_000))) is None:
        raise CommandError("give a position or a shift", ExitCode.USAGE)
    refuse_misread_time(OffsetRange(wanted), position)
    return Target(wanted)


def _names(visit: Visit, view: GroupView) -> list[str]:
    """Return the topics or the partition to reset. A topic includes the partitions that have no commit."""
    topics = (
        [visit.text("topic")] if visit.text("topic") else sorted({each.topic for each in view.partitions})
    )
    if (partition := visit.number("partition")) is None:
        return topics
    if len(topics) != 1:
        raise CommandError("choose the topic whose partition is to be reset", ExitCode.USAGE)
    return [f"{topics[0]}:{partition}"]


def _planned(visit: Visit) -> list[Reset]:
    try:
        return msgspec.json.decode(visit.required("plan"), type=list[Reset])
    except msgspec.DecodeError:
        raise CommandError("the plan is malformed; preview the reset again", ExitCode.USAGE) from None


async def _facts_of(visit: Visit, planned: list[Reset]) -> Facts:
    topics = {each.topic_partition.topic for each in planned}
    return await group_facts(visit.cluster, [visit.required("name")], topics)


@section.action("/group/reset", shows=lambda visit: _facts_of(visit, _planned(visit)))
async def reset(visit: Visit) -> Done:
    name, planned = visit.required("name"), _planned(visit)
    await apply_resets(visit.cluster, name, planned)
    return Done(f"Reset the offsets of {plural(len(planned), 'partition')}.", group_url(name))


@section.route("GET", "/group/losses")
async def losses(visit: Visit) -> Response:
    """Count the jobs that deleting the group would drop."""
    shown = shown_field(await _facts_of(visit, []))
    warnings = await group_deletion_warnings(visit.cluster, [visit.required("name")])
    return HTMLResponse(visit.render("parts/losses.html", warnings=warnings, shown=shown))


@section.action("/group/delete", shows=lambda visit: _facts_of(visit, []))
async def delete(visit: Visit) -> Done:
    name = visit.required("name")
    visit.confirm(name)
    (await visit.cluster.admin.delete_groups([name])).values_or_raise()
    return Done(f"Deleted group {name}.", section.path)
