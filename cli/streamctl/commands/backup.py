"""`streamctl backup`: backups of topics, groups and queues."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from contextlib import asynccontextmanager
from dataclasses import asdict, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from streamctl.contexts.danger import confirm_change, require_confirmation
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import (
    Invocation,
    Seconds,
    cluster_options,
    context_option,
    dry_run_option,
    local_list_options,
    local_options,
    pass_invocation,
    usage_errors,
    yes_option,
)
from streamctl.reports.table import Alarming, Cell, Table
from streamctl.text import counted, seconds_text, size_text
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.durations import Milliseconds
from streamctl.ui.findings import note_findings
from streamctl.ui.output import confirm, emit, note
from streamctl.ui.progress import show_progress

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.commands.prepare.buckets import Place
    from streamkeep.backup import Archive, BackupInfo, PruneReport, RestoreReport, Verification
    from streamkeep_common.findings import Finding
    from streamkeep_common.seams.bucket import Bucket

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])

_ACLS_LISTED: Final = 3


def bucket_options(function: F, *, prefix: str = "tier", whose: str = "bucket") -> F:
    # Ignoring a broker's endpoint would send its keys' requests to the provider's own servers.
    variables = [f"STREAMKEEP_{prefix.upper()}", *(["STREAMKEEP_BROKER_TIER"] if prefix == "tier" else [])]
    function = click.option(
        f"--{prefix}-credentials",
        envvar=[f"{each}_CREDENTIALS" for each in variables],
        metavar="SOURCE",
        help=f"Where the {whose}'s keys are: environment, machine, or the path of a file.  [default: a "
        "prepared cluster's own file, or environment]",
    )(function)
    return click.option(
        f"--{prefix}-options",
        envvar=[f"{each}_OPTIONS" for each in variables],
        default="",
        metavar="NAME=VALUE,...",
        help=f"The {whose}'s options, such as endpoint=URL and region=NAME.",
    )(function)


latest_option = click.option(
    "--latest",
    is_flag=True,
    help="Add the later uploads even if they divide transactions, or to a chosen backup.",
)
_name_option = click.option("--name", metavar="BACKUP", help="This backup instead of the newest (whole) one.")


@click.group(cls=NounGroup)
def backup() -> None:
    """Back up topics, groups and queues, and restore them.

    In a context that `cluster prepare` has saved, the commands know the cluster's bucket and vault, with
    their options and keys, so URL can be left out.
    """


@backup.command()
@click.option(
    "--topic", "topics", multiple=True, metavar="PATTERN", help="Only these topics. May be repeated."
)
@click.option("--exclude", multiple=True, metavar="PATTERN", help="Leave these topics out. May be repeated.")
@click.option(
    "--wait",
    "wait_s",
    type=Seconds(min=1, max=1_800),
    default=1_800,
    show_default=True,
    metavar="SECONDS",
    help="Fail if the records are not uploaded by then.",
)
@click.option("--require-erasure", is_flag=True, help="Fail rather than keep values that were erased.")
@click.option(
    "--users",
    is_flag=True,
    envvar="STREAMKEEP_BACKUP_USERS",
    help="Include the verifiers of passwords, except for super users'.  [env: STREAMKEEP_BACKUP_USERS]",
)
@bucket_options
@cluster_options
@pass_invocation
def create(
    invocation: Invocation, /, *, tier_options: str, tier_credentials: str | None, **options: Any
) -> None:
    """Create a backup in the cluster's bucket, while clients keep running.

    Topics with tier=off are left out. In a pattern, * matches any text. Retention, compaction and the
    deletion of records are suspended until the backup is complete.

    A topic with max_compaction_lag_ms is uploaded afresh, without the values that compaction has erased. If
    that takes longer than --wait, the backup uses the topic's earlier objects, and says so.

    --users needs the operation export-users on the cluster. Without it, the backup lacks them, and says so.
    """
    from streamctl.commands.prepare.buckets import locate
    from streamctl.connection import ask
    from streamkeep.backup import create_backup

    def opener(url: str) -> Bucket:
        place = locate(invocation, url, tier_options, tier_credentials)
        return open_bucket_at(place.url, options=place.options, credentials=place.credentials)

    with show_progress("uploading", "offsets") as progress:
        info = ask(invocation, lambda it: create_backup(it.client, opener, on_upload=progress, **options))
    emit(invocation, asdict(info), _table([info]))
    _warn(info.warnings)


@backup.command("list")
@click.argument("url", required=False)
@bucket_options
@context_option
@local_list_options
@pass_invocation
def list_(
    invocation: Invocation, /, *, url: str | None, tier_options: str, tier_credentials: str | None
) -> None:
    """List the backups in the bucket at URL, oldest first, and when they expire. This needs no cluster.

    A backup that lacks an object is shown as damaged. Only `backup verify` checks the objects' contents.
    """
    from streamctl.commands.prepare.buckets import locate

    found = read_archive(
        locate(invocation, url, tier_options, tier_credentials), lambda archive: archive.list_backups()
    )
    emit(invocation, [asdict(each) for each in found], _table(found), names=[each.name for each in found])
    _warn(each.problem for each in found if each.problem)
    _warn_of_erased_values(found)


@backup.command()
@click.argument("url", required=False)
@_name_option
@bucket_options
@context_option
@local_options
@pass_invocation
def verify(
    invocation: Invocation,
    /,
    *,
    url: str | None,
    name: str | None,
    tier_options: str,
    tier_credentials: str | None,
) -> None:
    """Read a whole backup and check every checksum. Exits with 10 if an object is missing or damaged."""
    from streamctl.commands.prepare.buckets import locate
    from streamkeep.backup import verify_backup

    place = locate(invocation, url, tier_options, tier_credentials)
    with show_progress("verifying") as progress:
        result = read_archive(place, partial(verify_backup, name=name, progress=progress))
    _show_objects(invocation, result)
    note_findings(result.details)
    _warn(result.backup.warnings)
    for problem in result.problems:
        note(problem)
    if result.problems:
        problems = counted(len(result.problems), "problem")
        raise CommandError(f"backup {result.backup.name} has {problems}", ExitCode.UNHEALTHY)
    note(f"read {counted(result.objects, 'object')}: the backup is whole")


@backup.command()
@click.argument("url", required=False)
@click.argument("destination", required=False)
@_name_option
@click.option(
    "--no-recheck",
    is_flag=True,
    help="Check only that the objects of earlier copies are there, without reading them.",
)
@bucket_options
@partial(bucket_options, prefix="destination", whose="destination")
@context_option
@local_options
@pass_invocation
def copy(
    invocation: Invocation,
    /,
    *,
    url: str | None,
    destination: str | None,
    name: str | None,
    no_recheck: bool,
    **access: str,
) -> None:
    """Copy a backup with all its records to the bucket DESTINATION, where it stays until it is pruned.

    Objects that an earlier copy has written there are checked and kept. If interrupted, run this again. A
    copy into the cluster's own bucket puts a backup's lost objects back, and keeps its expiry.

    For a prepared cluster, a single argument is the DESTINATION, which is otherwise its vault.
    """
    from streamctl.commands.prepare.buckets import locate
    from streamkeep.backup import copy_backup
    from streamkeep.backup.findings import EMPTY_NOT_COPIED

    if destination is None:
        url, destination = None, url
    source = locate(invocation, url, access["tier_options"], access["tier_credentials"])
    target = locate(
        invocation, destination, access["destination_options"], access["destination_credentials"], "vault"
    )

    async def work(archive: Archive) -> Verification:
        async with _destination(target) as other:
            return await copy_backup(archive, other, name, recheck=not no_recheck, progress=progress)

    with show_progress("copying") as progress:
        result = read_archive(source, work)
    _show_objects(invocation, result)
    note_findings(result.details)
    _warn_of_erased_values([result.backup])
    if any(each.kind == EMPTY_NOT_COPIED for each in result.details):
        note("nothing was copied")
    else:
        note(f"copied {backup_text(result.backup)} and its {counted(result.objects, 'object')}")


@backup.command()
@click.argument("url", required=False)
@click.option(
    "--keep",
    type=click.IntRange(min=1),
    metavar="COUNT",
    help="Keep this many whole copies, and all later ones.",
)
@click.option(
    "--older-than",
    "older_than_ms",
    metavar="DURATION",
    callback=Milliseconds(100 * 365 * 86_400_000, needs_unit=True),
    help="Remove only the copies of backups that are older than this, such as 30d.",
)
@click.option(
    "--name",
    "names",
    multiple=True,
    metavar="BACKUP",
    help="Remove this copy, even if unreadable. May be repeated.",
)
@bucket_options
@dry_run_option
@yes_option
@context_option
@local_options
@pass_invocation
def prune(invocation: Invocation, /, *, url: str | None, dry_run: bool, yes: bool, **rule: Any) -> None:
    """Remove old copies from URL, the destination of `backup copy`, with the objects that no other needs.

    The newest whole copy always stays, and a copy may be running meanwhile. Nothing is deleted in a cluster's
    own folder, or if a manifest is unreadable. If interrupted, run this again.

    A restored cluster's copies are counted apart from those of its predecessor, so that a rehearsal displaces
    none. Remove a lost cluster's last copies with --name.

    \b
    streamctl backup prune s3://vault/prod --keep 3 --older-than 30d
    """
    from streamctl.commands.prepare.buckets import locate
    from streamkeep.backup import prune_copies

    vault = locate(invocation, url, rule.pop("tier_options"), rule.pop("tier_credentials"), "vault")
    run = partial(read_archive, vault)
    if rule["keep"] is None and rule["older_than_ms"] is None and not rule["names"]:
        raise click.UsageError("say which copies to remove, with --keep, --older-than or --name")
    plan = report = run(partial(prune_copies, dry_run=True, **rule))
    note_findings(plan.details)
    if not dry_run:
        if plan.removed or plan.objects:
            confirm(f"Remove {_extent(plan)}?", yes=yes)
        with show_progress("pruning") as progress:
            report = run(partial(prune_copies, plan=plan, progress=progress, **rule))
        note_findings(each for each in report.details if each not in plan.details)
    rows = [(each.name, "would be removed" if dry_run else "removed") for each in report.removed]
    rows += [(each.name, "kept") for each in report.kept]
    emit(invocation, {**_fields(report), "dry_run": dry_run}, Table(("NAME", "RESULT"), sorted(rows)))
    note(f"{'would remove' if dry_run else 'removed'} {_extent(report)}")


def _extent(report: PruneReport) -> str:
    copies = f"{len(report.removed)} of {counted(len(report.removed) + len(report.kept), 'backup')}"
    return f"{copies} and {counted(report.objects, 'object')} ({size_text(report.size_bytes)})"


@backup.command()
@click.argument("url", required=False)
@_name_option
@click.option("--at", metavar="TIME", help="The newest backup up to this time, such as 2026-12-26T08:00Z.")
@click.option("--topic", "topics", multiple=True, metavar="TOPIC", help="Only this topic. May be repeated.")
@click.option("--topic-id", type=click.UUID, metavar="ID", help="Choose among the topics that had that name.")
@click.option("--from-manifests", is_flag=True, help="Use what each --topic has uploaded, and no backup.")
@click.option("--as", "rename_to", metavar="NAME", help="Give the one --topic this name.")
@latest_option
@click.option("--skip-missing", is_flag=True, help="Leave out the records of missing or damaged objects.")
@click.option(
    "--skip",
    type=click.IntRange(0, 2**32),
    default=10_000_000,
    show_default=True,
    metavar="OFFSETS",
    help="Leave this many offsets unused, so that new records do not reuse those of lost ones.",
)
@bucket_options
@dry_run_option
@yes_option
@cluster_options
@pass_invocation
def restore(
    invocation: Invocation,
    /,
    *,
    url: str | None,
    name: str | None,
    at: str | None,
    dry_run: bool,
    yes: bool,
    **options: Any,
) -> None:
    """Restore a backup from the bucket at URL into this cluster, with its offsets, groups and queues.

    Without --name or --at, it adds what was uploaded after the newest backup. If that may divide
    transactions, it stops, and you choose between --latest and --name.

    A restore never overwrites records, and never writes to URL. The topics can be neither read nor written
    until it has finished. If it is interrupted, run it again. Without --topic, it also restores the ACLs, the
    quotas, any users, and an empty cluster's defaults. Restored records stay until you run `streamctl backup
    apply-retention`.

    A deleted --topic comes from the newest backup that has it. If none has, its uploaded records come back
    from its manifests during the delete delay, without its settings and groups.
    """
    from streamctl.commands.prepare.buckets import locate

    _check_choice(name, at, options)
    place = locate(invocation, url, options.pop("tier_options"), options.pop("tier_credentials"))
    at_ms = None if at is None else _time_ms(at)
    report = restore_with_plan(invocation, place, name=name, at_ms=at_ms, dry_run=dry_run, yes=yes, **options)
    show_restore(invocation, report, dry_run=dry_run)


def restore_with_plan(
    invocation: Invocation,
    place: Place,
    *,
    name: str | None = None,
    at_ms: int | None = None,
    dry_run: bool,
    yes: bool,
    previewed: Collection[Finding] = (),
    **options: Any,
) -> RestoreReport:
    """Show a restore's plan without the findings that were `previewed`, ask, and carry it out."""
    from streamctl.connection import ask
    from streamkeep.backup import restore_backup
    from streamkeep.mirror.operations.plans import DEFAULT_SKIP

    async def run(cluster: Cluster, **more: Any) -> RestoreReport:
        async with _archive(place) as archive:
            return await restore_backup(cluster.client, archive, **options, **more)

    plan = ask(invocation, partial(run, name=name, at_ms=at_ms, dry_run=True))
    unseen = [each for each in plan.details if each not in previewed]
    _show_plan(replace(plan, details=unseen), options.get("skip", DEFAULT_SKIP))
    if dry_run or not (plan.topics or plan.predecessor):
        return plan
    if plan.topics:
        confirm_change(invocation, f"Restore {counted(len(plan.topics), 'topic')} here?", yes=yes)
    name = None if plan.is_from_manifests else plan.backup.name
    options |= {"from_manifests": plan.is_from_manifests, "latest": plan.has_later_uploads}
    try:
        with show_progress("restoring") as progress:
            report = ask(invocation, partial(run, name=name, progress=progress))
    except KeyboardInterrupt:
        again = "run this command again" + (f" with --name {name}" if name else "")
        again += " --latest" if plan.has_later_uploads else ""
        note(f"interrupted: topics may be incomplete and unusable; to finish, {again}")
        raise
    shown = set(plan.details)
    _note_plan(each for each in report.details if each not in shown)
    return report


def _check_choice(name: str | None, at: str | None, options: dict[str, Any]) -> None:
    for flag, value in (("--as", options["rename_to"]), ("--topic-id", options["topic_id"])):
        if value is not None and len(options["topics"]) != 1:
            raise click.UsageError(f"{flag} needs exactly one --topic")
    if name is not None and at is not None:
        raise click.UsageError("--name and --at cannot be used together")
    if options["from_manifests"] and (not options["topics"] or (name, at) != (None, None)):
        raise click.UsageError("--from-manifests needs --topic, and cannot be used with --name or --at")


@backup.command("apply-retention")
@click.argument("topics", metavar="[TOPIC]...", nargs=-1)
@click.option("--keep", is_flag=True, help="Give them no limits on age and size instead.")
@dry_run_option
@yes_option
@cluster_options
@pass_invocation
def apply_retention(
    invocation: Invocation, /, *, topics: tuple[str, ...], keep: bool, dry_run: bool, yes: bool
) -> None:
    """End the hold on deletion of all topics, or each TOPIC, after showing what they will delete.

    A restore, a forced recovery or a rebuild begins the hold. Restored topics get the limits that they had in
    their backup, unless they have been given others. After a recovery or a rebuild, correct the topics'
    settings and the cluster's defaults first. Mirrors follow their source, and are left out unless named.
    If records would be deleted and there is no terminal, pass --yes.
    """
    from streamctl.connection import ask
    from streamkeep.backup import apply_retention as apply
    from streamkeep.backup import preview_retention

    limits = ask(invocation, lambda it: apply(it.client, topics, dry_run=True))
    rows = [(name, int(each["retention_ms"]), int(each["retention_bytes"])) for name, each in limits.items()]
    data = [dict(zip(("topic", "retention_ms", "retention_bytes"), each, strict=True)) for each in rows]
    emit(invocation, data, Table(("TOPIC", "RETENTION_MS", "RETENTION_BYTES"), rows))
    what = f"the retention of {counted(len(limits), 'topic')}"
    if not limits:
        note("no topic's retention is suspended")
        return
    deletions = ask(invocation, lambda it: preview_retention(it.client, list(limits), keep=keep))
    note_findings(deletions)
    if not deletions and not keep:
        note("no record is beyond these limits yet")
    if keep:
        note("--keep replaces these limits with -1")
    if dry_run:
        note(f"would {'give up' if keep else 'apply'} {what}")
    else:
        ask_first = require_confirmation if deletions else confirm_change
        if not keep:
            ask_first(invocation, f"Apply {what}, which deletes older records?", yes=yes)
        elif deletions:
            ask_first(invocation, f"Give up {what}, and resume compaction?", yes=yes)
        ask(invocation, lambda it: apply(it.client, list(limits), keep=keep))
        note(f"{'gave up' if keep else 'applied'} {what}")


def _show_plan(report: RestoreReport, skip: int) -> None:
    from streamkeep.backup.stored import time_text

    if report.topics:
        topics, groups = counted(len(report.topics), "topic"), counted(len(report.groups), "group")
        access = f"{counted(report.acls, 'ACL')} and {counted(report.quotas, 'quota')}"
        source = backup_text(report.backup)
        source += " with its later uploads" if report.has_later_uploads else ""
        if report.is_from_manifests:
            until = time_text(report.backup.time_ms)
            source = f"what cluster {report.backup.cluster_id} has uploaded until {until}"
        note(f"{source}: {topics}, {groups}, {access} to restore")
        note(
            f"new records begin {skip:,} offsets after the restored ones; if this backup was restored "
            "before, pass a larger --skip, or they reuse the offsets of those that were written then"
        )
    if report.predecessor:
        note(f"this cluster's backups will continue those of cluster {report.predecessor}")
    _note_plan(report.details)


def _note_plan(details: Iterable[Finding]) -> None:
    """Print the warnings last, where they are read, and many ACLs in one line."""
    from streamkeep.backup.findings import ACL_ADDED
    from streamkeep_common.findings import Severity

    found = sorted(details, key=lambda each: each.severity != Severity.NOTICE)
    if (acls := sum(each.kind == ACL_ADDED for each in found)) > _ACLS_LISTED:
        note(f"notice: adds {acls} ACLs, which may have been revoked since; `--dry-run -o json` lists them")
        found = [each for each in found if each.kind != ACL_ADDED]
    note_findings(found)


def backup_text(info: BackupInfo) -> str:
    """Name a backup with its age and its size."""
    from streamkeep_common.seams.real.clock import RealClock

    age_s = max(0, RealClock().now_ms() - info.time_ms) / 1_000
    size = size_text(info.size_bytes) if info.size_bytes else "no records"
    return f"backup {info.name} (made {seconds_text(age_s)} ago, {size})"


def show_restore(invocation: Invocation, report: RestoreReport, *, dry_run: bool) -> None:
    """Print a restore's result, and the users that are still missing."""
    rows = [(each, "would be restored" if dry_run else "restored") for each in report.topics]
    rows += [(each, "already restored") for each in report.unchanged_topics]
    emit(invocation, {**_fields(report), "dry_run": dry_run}, Table(("TOPIC", "RESULT"), rows))
    if report.missing:
        note(f"the records of {counted(len(report.missing), 'object')} were left out, as listed above")
    if report.users:
        note(f"these passwords are not restored; run `streamctl user create` for: {', '.join(report.users)}")


def _show_objects(invocation: Invocation, result: Verification) -> None:
    problem = counted(len(result.problems), "problem") if result.problems else ""
    emit(invocation, _fields(result), _table([replace(result.backup, problem=problem)]))


def _fields(result: PruneReport | RestoreReport | Verification) -> dict[str, object]:
    return asdict(replace(result, details=[])) | {"details": [each.to_json() for each in result.details]}


def _table(backups: Iterable[BackupInfo]) -> Table:
    rows = [
        (
            it.name,
            it.cluster_id,
            f"{len(it.topics)} (partial)" if it.is_partial else len(it.topics),
            len(it.groups),
            Alarming("damaged") if it.problem else size_text(it.size_bytes),
            _expiry(it),
        )
        for it in backups
    ]
    return Table(("NAME", "CLUSTER", "TOPICS", "GROUPS", "SIZE", "EXPIRES"), rows, optional=("CLUSTER",))


def _expiry(info: BackupInfo) -> Cell:
    from streamkeep_common.seams.real.clock import RealClock

    if info.expires_ms is None:
        return "never" if info.cluster_id else None
    left_s = (info.expires_ms - RealClock().now_ms()) / 1_000
    if left_s > 0:
        return f"in {seconds_text(left_s)}"
    return Alarming("expired" if info.problem else "any time")


def _warn(warnings: Iterable[str]) -> None:
    for each in warnings:
        note(f"warning: {each}")


def _warn_of_erased_values(backups: Iterable[BackupInfo]) -> None:
    from streamkeep.backup.creating import erasure_warning

    _warn(erasure_warning(f"backup {it.name}", it.unerased_topics) for it in backups if it.unerased_topics)


def _time_ms(text: str) -> int:
    """Parse --at. A bare number is refused, because its unit would be a guess."""
    from streamctl.selection.offset_grammar import Kind
    from streamctl.ui.positions import parse_position

    if text.lstrip("+-").isdigit() or (at := parse_position(f"@{text}", "--at")).kind is not Kind.TIME:
        raise click.UsageError("--at takes a time such as 2026-12-26T08:00Z, or an age such as -6h")
    return at.value


def open_bucket_at(url: str, *, options: str, credentials: str | None) -> Bucket:
    from streamkeep.backup import open_bucket

    with usage_errors():
        return open_bucket(url, options=options, credentials=credentials or "environment")


@asynccontextmanager
async def _archive(place: Place) -> AsyncIterator[Archive]:
    from streamkeep.backup import Archive

    bucket = open_bucket_at(place.url, options=place.options, credentials=place.credentials)
    async with Archive(bucket) as archive:
        yield archive


def _destination(place: Place) -> Archive:
    from streamkeep.backup import Archive, open_bucket

    try:
        return Archive(open_bucket(place.url, options=place.options, credentials=place.credentials))
    except ValueError as error:
        # A bucket knows its settings by the brokers' names, which here belong to the source's options.
        message = str(error).replace("tier_credentials", "--destination-credentials")
        raise click.UsageError(message.replace("tier_options", "--destination-options")) from None


def read_archive(place: Place, work: Callable[[Archive], Awaitable[T]]) -> T:
    from streamctl.ui.interrupts import run

    async def read() -> T:
        async with _archive(place) as archive:
            return await work(archive)

    return run(read())
