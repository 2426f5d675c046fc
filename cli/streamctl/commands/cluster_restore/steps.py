"""The steps of `cluster restore`.

The cluster itself shows which steps are done, so an interrupted run is simply repeated. The backup comes
before provision.sh, whose users would otherwise keep the backup's passwords from being restored.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from shlex import quote
from typing import Any

from streamctl.cluster import Cluster
from streamctl.commands.backup import backup_text, read_archive, restore_with_plan, show_restore
from streamctl.commands.cluster_restore.replacement import Replacement, survey
from streamctl.commands.prepare.admin_context import admin_context, admin_files, save_context
from streamctl.commands.prepare.buckets import Place, completed, places_in
from streamctl.commands.prepare.plan import Plan
from streamctl.commands.prepare.reading import PLAN_FILE, read_plan, read_variables
from streamctl.connection import ask
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import Invocation, usage_errors
from streamctl.text import counted
from streamctl.ui.findings import note_findings
from streamctl.ui.output import confirm, note
from streamkeep.backup import Archive, BackupInfo, RestoreReport
from streamkeep.backup.archive import Backup
from streamkeep.backup.choosing import refuse_a_rehearsal
from streamkeep.backup.later import with_later_uploads
from streamkeep.backup.reports import NoBackupError
from streamkeep.backup.restoring import new_report
from streamkeep_common.bucket_urls import checked_bucket_url, folder_of
from streamkeep_common.errors import ClusterMismatchError, TimedOutError
from streamkeep_common.findings import Severity, listed, messages
from streamkeep_proto.v1.coordinator_pb2 import DescribeTierResponse

STARTUP_S = 30.0
"""How long servers that install.sh has only just started may take to answer."""


def restore_cluster(
    invocation: Invocation,
    folder: Path,
    *,
    name: str | None,
    latest: bool,
    dry_run: bool,
    yes: bool,
    **options: Any,
) -> None:
    plan = _plan_with_backups(folder)
    source = _source(
        folder, plan, *(options.pop(it) for it in ("source", "tier_options", "tier_credentials"))
    )
    members = _coordinators(folder, plan)
    invocation = _as_admin(invocation, folder, members)
    found = ask(invocation, partial(survey, timeout_s=invocation.stall_timeout_s))
    _refuse_a_cluster_in_use(found, name)
    if found.backup:  # Half-filled topics can only be finished as they were begun.
        name, latest = found.backup, found.has_later_uploads and not found.is_restored
    preview, former_users = _choose(source, name, plan, latest=latest, skip_missing=options["skip_missing"])
    backup, has_later = preview.backup, preview.has_later_uploads or found.has_later_uploads
    later = ", and what was uploaded after it" if has_later else ""
    note(f"{'Continuing with' if found.backup else 'Taking'} {backup_text(backup)}{later}.")
    note("Whatever was written since is lost, and groups and queues repeat their work from the backup on.")
    if found.is_restored:
        # Restoring again would bring back the topics, ACLs and users that have been deleted since.
        report = RestoreReport(backup, unchanged_topics=backup.topics)
    elif dry_run:
        note_findings(preview.details)
        report = replace(preview, topics=backup.topics, groups=backup.groups)
    else:
        # The full plan needs a cluster, and so comes only when the choice can no longer be changed.
        note_findings(preview.details)
        note("Stop your clients first: a running consumer keeps its group from being restored.")
        confirm(f"Restore it on {', '.join(plan.hosts)}?", yes=yes)
        if not found.exists:
            _create_cluster(invocation, members)
        ask(invocation, partial(_enable_bucket, plan=plan, backup=backup, wait_s=invocation.stall_timeout_s))
        report = restore_with_plan(
            invocation,
            source,
            name=backup.name,
            latest=preview.has_later_uploads,
            dry_run=False,
            yes=True,
            previewed=preview.details,
            **options,
        )
    if dry_run:
        show_restore(invocation, report, dry_run=True)
    else:
        _finish(invocation, folder, plan, report, former_users)


def _finish(
    invocation: Invocation, folder: Path, plan: Plan, report: RestoreReport, former_users: set[str]
) -> None:
    """Create the folder's own users and rules, and say what came back and what is left to do."""
    _provision(folder)
    users = ask(invocation, lambda it: it.admin.list_users())
    report.users = sorted(former_users.difference(users))
    show_restore(invocation, report, dry_run=False)
    for line in _what_is_left(report.backup, _context_option(folder, plan)):
        note(line)


def _plan_with_backups(folder: Path) -> Plan:
    plan = read_plan(folder) if (folder / PLAN_FILE).exists() else None
    if plan is None:
        raise CommandError(f"{folder} has no {PLAN_FILE}; name the folder that `cluster prepare` wrote")
    if not plan.bucket:
        raise CommandError(
            f"{folder} was prepared without --bucket, so it knows of no backups. If you have made some, add "
            "their bucket with `streamctl cluster prepare`, and run install.sh again"
        )
    if not (folder / "provision.sh").exists():
        raise CommandError(f"{folder} has no provision.sh; `streamctl cluster prepare` writes it again")
    return plan


def _source(folder: Path, plan: Plan, url: str | None, options: str, credentials: str | None) -> Place:
    with usage_errors():
        source = completed(
            checked_bucket_url(url or plan.bucket), options, credentials, places_in(folder, plan)
        )
    if (path := folder_of(source.url)) and not os.access(path, os.R_OK | os.X_OK):
        raise CommandError(
            f"{path} cannot be read on this computer, through which a restore passes all records. Mount it "
            "here, and run this as a user who may read it. If it has another path here, add --from file://PATH"
        )
    return source


def _coordinators(folder: Path, plan: Plan) -> list[tuple[int, str]]:
    """Return the coordinators as the last of them was installed. Earlier ones may know only themselves."""
    path = folder / f"machine-{max(plan.coordinators)}" / "machine.env"
    addresses = read_variables(path).get("STREAMKEEP_BOOTSTRAP", "").split(",")
    if [each.rpartition(":")[0] for each in addresses] != list(map(plan.address, plan.coordinators)):
        raise CommandError(
            f"{path} and {PLAN_FILE} name different machines. Run `streamctl cluster prepare "
            f"{quote(str(folder))} --update`, and then each machine's install.sh"
        )
    return list(enumerate(addresses, start=1))


def _as_admin(invocation: Invocation, folder: Path, members: list[tuple[int, str]]) -> Invocation:
    """Select the folder's cluster, whatever the current context is."""
    if invocation.given & {"bootstrap", "context"}:
        raise CommandError("FOLDER names the cluster, so leave out --bootstrap and --context", ExitCode.USAGE)
    return replace(
        invocation,
        bootstrap=",".join(address for _, address in members),
        security=admin_files(folder),
        timeout=invocation.timeout or STARTUP_S,
    )


def _refuse_a_cluster_in_use(found: Replacement, name: str | None) -> None:
    if found.used_topics:
        advice = "One lost machine of three needs no restore, and `streamctl backup restore` takes a --topic"
        if found.backup and not found.is_restored:
            options = f"--name {found.backup}" + (" --latest" if found.has_later_uploads else "")
            advice = f"To keep them and finish, run `streamctl backup restore {options}`"
        elif found.backup:
            advice = f"It was restored from {found.backup}. If that was interrupted, run its provision.sh"
        raise CommandError(
            f"this cluster has records of its own in {listed(found.used_topics)}, so nothing was changed. "
            f"{advice}"
        )
    if found.backup and name not in (None, found.backup):
        raise CommandError(
            f"an earlier run has taken backup {found.backup}, so nothing was changed. To finish that, "
            "leave out --name. For another backup, install the machines afresh"
        )


def _choose(
    source: Place, name: str | None, plan: Plan, *, latest: bool, skip_missing: bool
) -> tuple[RestoreReport, set[str]]:
    """Return a report on the backup to restore, and the names of its cluster's users.

    The restore decides the same, but only once there is a cluster, which a refusal would leave behind.
    """

    async def find(archive: Archive) -> Backup:
        backup = await archive.find(name, topics=())
        if backup.folder != backup.lineage[0]:
            refuse_a_rehearsal(archive, backup.rivals, DescribeTierResponse())
        if name and not latest:
            return backup
        return await with_later_uploads(archive, backup, {}, {}, latest=latest, skip_missing=skip_missing)

    try:
        found = read_archive(source, find)
    except NoBackupError as error:
        other = f"--from {quote(plan.vault)}" if plan.vault and source.url != plan.vault else "--from URL"
        raise CommandError(
            f"{error.message}, so nothing was changed. If a copy is elsewhere, add {other}"
        ) from error
    if found.info.is_empty and not (name or found.is_continued):
        raise CommandError(
            f"the only backups in {source.url} have no records, so nothing was changed. Name another place "
            f"with --from, or take the newest anyway with --name {found.info.name}"
        )
    preview = new_report(found)
    preview.warnings = messages(preview.details, Severity.WARNING)
    return preview, set(found.stored.users)


def _create_cluster(invocation: Invocation, members: list[tuple[int, str]]) -> None:
    try:
        made = ask(invocation, lambda it: it.admin.initialize_cluster(members))
    except ClusterMismatchError as error:
        raise CommandError(
            f"{error.message}. Nothing was restored. If a machine still has the cluster's data, follow the "
            "runbook's advice on a lost quorum, which loses less than a backup. Otherwise run this again"
        ) from error
    note(f"Created cluster {made.cluster_id} with {counted(len(members), 'coordinator')}.")


async def _enable_bucket(cluster: Cluster, *, plan: Plan, backup: BackupInfo, wait_s: float) -> None:
    """Wait for all brokers, or the topics would get fewer replicas. Without a bucket they lose their tier."""
    try:
        await cluster.admin.wait_for_brokers(len(plan.hosts), timeout_ms=round(wait_s * 1_000))
    except TimedOutError as error:
        raise CommandError(
            f"{error.message}. `journalctl -u streamkeep-broker` there says why. A broker that still has "
            'its data refuses the new cluster: "Losing all coordinators" in the runbook then loses less '
            "than a backup. Otherwise, correct the cause and run this again",
            ExitCode.UNAVAILABLE,
        ) from error
    # A backup in the cluster's own bucket expires after the lost cluster's delete delay. A copy never does.
    delay_ms = None if backup.expires_ms is None else backup.expires_ms - backup.time_ms
    await cluster.admin.enable_tier(plan.bucket, delete_delay_ms=delay_ms)


def _provision(folder: Path) -> None:
    script, program = folder.resolve() / "provision.sh", Path(sys.executable).with_name("streamctl")
    environment = {"STREAMCTL": str(program) if program.exists() else "streamctl", **os.environ}
    note(f"Running {folder / 'provision.sh'}, which adds the services' rights and users.")
    done = subprocess.run(  # noqa: S603 - the folder's own script
        ["/bin/sh", script],
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        check=False,
    )
    if done.returncode:
        for line in done.stdout.decode(errors="replace").splitlines():
            note(line)
        raise CommandError(
            f"the backup is restored, but {script} has failed, so services may lack their rights. "
            "Correct the cause, and run that script again"
        )


def _context_option(folder: Path, plan: Plan) -> str:
    """Return the option that selects the cluster. A copy of the folder may have no context here yet."""
    try:
        save_context(admin_context(folder, plan), updates=False, is_used=False)
    except CommandError as error:
        note(f"warning: {error.message}")
        return "--context NAME"
    return f"--context {quote(plan.context)}"


def _what_is_left(backup: BackupInfo, context: str) -> Iterator[str]:
    yield f"The cluster is restored from backup {backup.name}. What is left to do:"
    yield "1. Restart your clients: running producers and consumers cannot use the restored cluster."
    yield "2. Check the data. Nothing expires, and the disks fill, until you end the hold on deletion:"
    yield f"     streamctl backup apply-retention {context}"
    yield "The timers go on making backups."
