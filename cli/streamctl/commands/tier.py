"""`streamctl tier`: enable tiered storage, show its status, and verify, repair or recover its bucket."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

import click

from streamctl.contexts.danger import confirm_change, require_confirmation
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import (
    Invocation,
    cluster_options,
    dry_run_option,
    pass_invocation,
    usage_errors,
    yes_option,
)
from streamctl.previews import Facts
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.durations import Milliseconds
from streamctl.ui.findings import note_findings
from streamctl.ui.output import confirm, emit, note
from streamctl.ui.progress import show_progress
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.reports.problems import Problem
    from streamkeep.admin.tier_repair import TierReport
    from streamkeep.admin.tier_status import TierStatus
    from streamkeep.admin.tier_verification import TierVerification

_MAX_DELAY_MS = 3650 * 86_400_000
_topics_argument = click.argument("topics", metavar="[TOPIC]...", nargs=-1)


@click.group(cls=NounGroup)
def tier() -> None:
    """Keep old records in a bucket: enable tiered storage, show its status and verify it."""


@tier.command()
@click.argument("url")
@click.option(
    "--delete-delay",
    "delete_delay_ms",
    metavar="DURATION",
    callback=Milliseconds(_MAX_DELAY_MS),
    help="How long backups and deleted topics can be restored, such as 30d. It also applies to existing "
    "ones.  [default: unchanged, initially 7d]",
)
@click.option(
    "--backup-interval",
    "backup_interval_ms",
    metavar="DURATION",
    callback=Milliseconds(_MAX_DELAY_MS),
    help="How often your timer or job makes a backup, such as 1h, so that health warns if none comes. 0 says "
    "that none is expected.  [default: unchanged; initially 1d, once a backup has been attempted]",
)
@click.option("--moved", is_flag=True, help="All objects have been copied from the previous URL to this one.")
@click.option("--lost", is_flag=True, help="The previous bucket is gone: upload what the disks have again.")
@dry_run_option
@yes_option
@cluster_options
@pass_invocation
def enable(invocation: Invocation, /, *, url: str, dry_run: bool, yes: bool, **options: Any) -> None:
    """Name the cluster's bucket, and wait until every broker can use it.

    URL is s3://bucket/prefix, gs://bucket/prefix, az://container/prefix, or file:///folder for a folder that
    all brokers share. It contains no keys: brokers get those through their setting tier_credentials, and an
    endpoint through tier_options. From then on, every topic is uploaded unless it is set to tier=off.

    With --lost, the records that were only in the previous bucket are listed and given up.

    \b
    streamctl tier enable s3://archive/prod
    streamctl topic alter flights --set local_retention_ms=6h
    """
    from streamctl.connection import ask
    from streamkeep.admin.tier import DELAY_SHORTENED
    from streamkeep_common.bucket_urls import checked_bucket_url
    from streamkeep_common.findings import Severity, listed, messages

    if options["moved"] and options["lost"]:
        raise click.UsageError("--moved and --lost cannot be used together")
    with usage_errors():
        url = checked_bucket_url(url)

    def run(*, validate_only: bool) -> TierReport:
        return ask(invocation, lambda it: it.admin.enable_tier(url, validate_only=validate_only, **options))

    plan = None
    if options["lost"] and not dry_run:
        _show_losses(plan := run(validate_only=True))
        ask_first = require_confirmation if plan.details else confirm_change
        ask_first(invocation, "Forget the previous bucket, with its backups?", yes=yes)
    elif options["delete_delay_ms"] is not None and not dry_run and (plan := run(validate_only=True)).details:
        note_findings(plan.details)
        if any(each.kind is DELAY_SHORTENED for each in plan.details):
            confirm("Shorten the delete delay?", yes=yes)
    report = run(validate_only=dry_run)
    if plan is None or plan.details != report.details:
        _show_losses(report)
    if dry_run:
        note(f"Would use {url}. Whether the brokers can reach it was not checked.")
    else:
        note(f"Every online broker can use {url}. New topics are uploaded to it unless they have tier=off.")
    if report.topics:
        note(f"{'Would upload' if dry_run else 'Uploading'} the existing topics: {listed(report.topics)}")
    if invocation.is_data:
        details = [each.to_json() for each in report.details]
        emit(invocation, {"url": url, "topics": report.topics, "details": details})
    if failures := messages(report.details, Severity.ERROR):
        raise CommandError(failures[0])


@tier.command()
@dry_run_option
@yes_option
@cluster_options
@pass_invocation
def adopt(invocation: Invocation, /, *, dry_run: bool, yes: bool) -> None:
    """After a recovery or a rebuild, take over the bucket with its newer records and deletions.

    The cluster then deletes objects there, so no other cluster with its id may still be using the bucket.
    """
    _choose(invocation, adopts=True, dry_run=dry_run, yes=yes)


@tier.command()
@dry_run_option
@yes_option
@cluster_options
@pass_invocation
def ignore(invocation: Invocation, /, *, dry_run: bool, yes: bool) -> None:
    """After a recovery or a rebuild, ignore the bucket's newer state, and continue in a new folder.

    Use it for a copy of a cluster, and to undo an accident with a copy of its disks. The records that the
    cluster has only in the bucket are copied to the new folder. Nothing in the old one is changed.
    """
    _choose(invocation, adopts=False, dry_run=dry_run, yes=yes)


def _choose(invocation: Invocation, *, adopts: bool, dry_run: bool, yes: bool) -> None:
    from streamctl.connection import ask

    async def run(cluster: Cluster, *, validate_only: bool) -> TierStatus:
        choose = cluster.admin.adopt_bucket if adopts else cluster.admin.ignore_bucket
        await choose(validate_only=validate_only)
        return await cluster.admin.describe_tier()

    def facts() -> Facts:
        status = ask(invocation, partial(run, validate_only=True))
        return {"the bucket": (status.url, status.folder, status.is_held)}

    verb, found = "adopt" if adopts else "ignore", ask(invocation, partial(run, validate_only=True))
    if dry_run:
        note(f"Would {verb} {found.url}/{found.folder}." if found.is_held else "There is nothing to choose.")
    else:
        if found.is_held:
            confirm_change(
                invocation, f"{verb.title()} {found.url}/{found.folder}? This is final.", yes=yes, shows=facts
            )
        found = ask(invocation, partial(run, validate_only=False))
        note(f"The cluster uses {found.url}/{found.folder}. `streamctl tier status` shows its uploads.")
    if invocation.is_data:
        emit(invocation, {"url": found.url, "folder": found.folder})


@tier.command()
@_topics_argument
@click.option("--deep", is_flag=True, help="Have the leaders download every object, to find damaged ones.")
@dry_run_option
@yes_option
@cluster_options
@pass_invocation
def repair(
    invocation: Invocation, /, *, topics: tuple[str, ...], deep: bool, dry_run: bool, yes: bool
) -> None:
    """Forget the missing and damaged objects of all topics, or of TOPIC, and upload what the disks have.

    Offsets that no leader has on its disk either are listed, and given up if you confirm: readers then pass
    over them. Backups that need a forgotten object stay damaged, so make a new one afterwards.
    """
    from streamctl.connection import ask
    from streamkeep_common.findings import Severity, messages

    def run(label: str, **options: Any) -> TierReport:
        with show_progress(label, "partitions") as shown:
            return ask(
                invocation, lambda it: it.admin.repair_tier(topics, deep=deep, on_progress=shown, **options)
            )

    report = plan = run("checking", validate_only=True)
    _show_losses(plan)
    if plan.details and not dry_run:
        if any(each.offsets for each in plan.details):
            require_confirmation(invocation, "Give up these records?", yes=yes)
        report = run("repairing", plan=plan)
    if invocation.is_data:
        emit(invocation, {"dry_run": dry_run, "details": [each.to_json() for each in report.details]})
    if failures := messages(report.details, Severity.ERROR):
        raise CommandError(f"{failures[0]}; run this again")
    if not plan.details:
        note("No object is missing" + (" or damaged." if deep else "; --deep also finds damaged ones."))
    else:
        note("Nothing was changed." if dry_run else "Repaired. Make a new backup.")
        if not deep:
            note("Damaged objects that no reader has met were not looked for; --deep finds them.")


def _show_losses(report: TierReport) -> None:
    """Print the findings, and every run of offsets, of which a message names only a few."""
    note_findings(report.details)
    for each in report.details:
        if each.offsets:
            note(f"  gone: {each.topic}:{each.partition} offsets {each.offsets[0]} to {each.offsets[-1]}")


@tier.command(cls=WatchedCommand)
@_topics_argument
@watch_option
@cluster_options
@pass_invocation
def status(invocation: Invocation, /, *, topics: tuple[str, ...], watch_s: float | None) -> None:
    """Show the bucket, and the sizes and uploads of each tiered topic, or of each partition of TOPIC.

    ON DISK is the size of each partition's fullest replica. Exits with 10 if there is a problem, or if a
    broker or leader did not report. Warnings about backups go to stderr, and do not change the exit code.
    """
    from streamctl.reports import tier as report
    from streamctl.reports.problems import problems_table

    last: list[TierStatus] = []

    def show(answer: tuple[TierStatus, list[Problem]]) -> None:
        found, warnings = answer
        last[:] = [found]
        rows = (report.partitions_table if topics else report.topics_table)(found.partitions)
        problems = problems_table(list(report.tier_problems(found)))
        tables = [problems] if found.url is None else [report.bucket_table(found), rows, problems]
        emit(invocation, report.status_fields(found, warnings), *(each for each in tables if each.rows))
        for each in () if invocation.is_data else warnings:
            note(f"Warning: {each.problem}")
        if found.url is None:
            note("Tiered storage is not enabled; `streamctl tier enable URL` enables it.")
        elif not found.partitions:
            note("Nothing is tiered; `streamctl topic alter TOPIC --set tier=on` starts a topic's uploads.")

    query_and_show(invocation, watch_s, partial(report.status_with_warnings, topics=topics), show)
    if problems := list(report.tier_problems(last[0])):
        raise CommandError(f"tiered storage has {counted(len(problems), 'problem')}", ExitCode.UNHEALTHY)


@tier.command()
@_topics_argument
@click.option("--deep", is_flag=True, help="Also download every object, and check its checksums.")
@click.option(
    "--tier-options",
    default="",
    envvar=["STREAMKEEP_TIER_OPTIONS", "STREAMKEEP_BROKER_TIER_OPTIONS"],
    metavar="NAME=VALUE,...",
    help="Options of the store, such as endpoint and region, as in the brokers' setting.",
)
@click.option(
    "--tier-credentials",
    default="environment",
    show_default=True,
    envvar=["STREAMKEEP_TIER_CREDENTIALS", "STREAMKEEP_BROKER_TIER_CREDENTIALS"],
    metavar="SOURCE",
    help="Where the keys are: environment, machine, or the path of a file, as in the brokers' setting.",
)
@cluster_options
@pass_invocation
def verify(
    invocation: Invocation,
    /,
    *,
    topics: tuple[str, ...],
    deep: bool,
    tier_options: str,
    tier_credentials: str,
) -> None:
    """Check that the bucket has every object of all topics, or of TOPIC. Exits with 10 if it does not.

    This command reads the bucket itself, so it needs keys or the shared folder. It changes nothing. On a
    broker's machine, it uses the broker's variables STREAMKEEP_BROKER_TIER_OPTIONS and _CREDENTIALS.
    """
    from streamctl.connection import ask
    from streamkeep_common.seams.buckets.opening import open_bucket

    opener = partial(open_bucket, options=tier_options, credentials=tier_credentials)

    async def work(cluster: Cluster) -> TierVerification:
        with show_progress("verifying") as progress:
            return await cluster.admin.verify_tier(
                topics, deep=deep, open_bucket=opener, on_progress=progress
            )

    with usage_errors():
        found = ask(invocation, work)
    _show_verification(invocation, found)


def _show_verification(invocation: Invocation, found: TierVerification) -> None:
    from streamctl.reports import tier as report

    emit(
        invocation, report.verification_fields(found), *([report.faults_table(found)] if found.faults else [])
    )
    for text in report.verification_notes(found):
        note(text)
    if found.faults:
        raise CommandError(
            f"the bucket has {counted(len(found.faults), 'missing or damaged object')}", ExitCode.UNHEALTHY
        )
