"""Checks a `streams reset`, and finds what it would lose."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from streamctl.errors import CommandError, ExitCode
from streamkeep import StreamkeepError
from streamkeep._topics.hidden_topics import hides_topics
from streamkeep.streams.runtime.earlier_results import (
    affected_outputs,
    notes_topic,
    origins_read,
    origins_to_check,
    why_incomplete,
)
from streamkeep.streams.runtime.input_gaps import check_reset
from streamkeep.streams.runtime.open_windows import skipped_topics
from streamkeep.streams.runtime.other_applications import all_applications, refusals_of_readers
from streamkeep.streams.runtime.rollback import StoredRecords, partition_counts
from streamkeep.streams.topology.about import About
from streamkeep.streams.topology.changes import time_text
from streamkeep.streams.topology.reprocessing import incomplete_steps, stream_topics
from streamkeep.streams.topology.reset_plan import Reset, describe_kept_results
from streamkeep_common.errors import AuthorizationFailedError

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
    cluster: Cluster, name: str, about: About, since_ms: int, *, accepts_empty: bool, drops_open_windows: bool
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
    warnings += [
        f"{topic} is read from its present end, because the application writes it again."
        for topic in stream_topics(about)
        if topic in about.sinks
    ]
    if not drops_open_windows and (skipped := await skipped_topics(cluster.client, name, about, since_ms)):
        drops_open_windows = True
        warnings.append(
            f"{', '.join(skipped)} has unread records from before {since}, which are skipped. "
            "An earlier time avoids that."
        )
    warnings += _window_warnings(about, since, drops_open_windows=drops_open_windows)
    return warnings + await check_inputs(cluster, name, about, since_ms)


async def check_readers(cluster: Cluster, name: str, about: About) -> None:
    """Raise CommandError if another application may add up the results that the next start repeats.

    That start checks this too, but ACLs usually hide other applications from it. Without ACLs it is left to
    the start, which knows whether the new program still writes these topics.
    """
    client, admin = cluster.client, cluster.admin
    with suppress(AuthorizationFailedError):
        if not await admin.list_acls():
            return
    # Whoever adds up running totals is wrong with or without a reset.
    existing = await partition_counts(admin, sorted({*about.sinks} - {*about.totals}))
    records = StoredRecords(client, name, existing)
    if not (used := {it for it in existing if any((await records.ends(it)).values())}):
        return
    applications = await all_applications(client)
    consent = f"If '{name}' will not write these results there again, add --accept-repeats."
    if refusals := await refusals_of_readers(client, name, used, applications):
        raise CommandError(" ".join([*(f"{fault}. {remedy}" for fault, remedy in refusals), consent]))
    is_unreadable = any(not it.inputs for it in applications)
    if is_unreadable or await hides_topics(admin):
        raise CommandError(
            f"cannot tell whether another application adds up {', '.join(sorted(used))}, and would count "
            "repeated results again. Reset as a principal that may describe the cluster and all topics, and "
            "read those that end in .about. If no application adds them up, add --accept-repeats."
        )


async def check_inputs(cluster: Cluster, name: str, about: About, since_ms: int = 0) -> list[str]:
    """Return warnings for the records that the application cannot read again."""
    try:
        origins = await origins_read(cluster.client, name, about, about.sources)
    except StreamkeepError:  # State that cannot be read can still be dropped.
        origins = about.table_origins
    plan = await check_reset(cluster.client, Reset.requested(about, since_ms, origins))
    return list(map(str, plan.findings))


async def check_outputs(cluster: Cluster, name: str, about: About, steps: Sequence[str]) -> list[str]:
    """Say of each table's topic whether the next run deletes or keeps the results whose rows are gone."""
    client, cleaned, warnings = cluster.client, [], []
    for topic, output in (await affected_outputs(client, about, steps)).items():
        try:
            origins = await origins_to_check(client, name, about, steps, topic, output=output)
            why = await why_incomplete(client, origins)
        except StreamkeepError as error:  # State that cannot be read can still be dropped.
            warnings.append(f"{topic} may keep the results whose rows are gone: {error.message}")
            continue
        if why:
            warnings.append(str(describe_kept_results(name, topic, "the results whose rows are gone", why)))
        else:
            cleaned.append(topic)
    if topics := ", ".join(cleaned):
        warnings.append(
            f"Once the next run has caught up, it deletes its tables' results in {topics} whose rows are "
            f"gone. To keep them, or if it will not run again, delete the topic {notes_topic(name)} after "
            "the reset."
        )
    return warnings


def _window_warnings(about: About, since: str, *, drops_open_windows: bool) -> list[str]:
    names = {each.step for each in about.internal.values() if each.kind == "window"}
    if not (steps := ", ".join(sorted(names))):
        return []
    if drops_open_windows:
        return [f"These steps lose their open windows that began before {since}: {steps}."]
    return [
        f"In {steps}, closed windows that began before {since} keep their results. Open ones are rebuilt "
        "from their start; `streamctl streams check` names any step for which that is impossible."
    ]
