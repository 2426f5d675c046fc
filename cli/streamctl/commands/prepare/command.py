"""`streamctl cluster prepare`: write the settings, certificates and systemd units of secured machines."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from streamctl.errors import CommandError
from streamctl.invocation import Invocation, local_options, pass_invocation, usage_errors
from streamctl.ui.output import emit, note
from streamkeep_local.extras import install_command

if TYPE_CHECKING:
    from streamctl.commands.prepare.folder import Folder
    from streamctl.commands.prepare.plan import Plan


@click.command()
@click.argument("path", metavar="FOLDER", type=click.Path(file_okay=False, path_type=Path))
@click.argument("hosts", metavar="[ADDRESS]...", nargs=-1)
@click.option("--kafka", is_flag=True, help="Serve Kafka's clients on port 9092.")
@click.option("--console", is_flag=True, help="Run the console on port 7100.")
@click.option("--registry", is_flag=True, help="Run the schema registry on port 8081.")
@click.option("--gateway", is_flag=True, help="Run the gateway on ports 8082 and 8083.")
@click.option("--bucket", metavar="URL", help="Tier all topics to this bucket, and back them up every hour.")
@click.option("--tier-options", metavar="NAME=VALUE,...", help="The bucket's options, such as region=NAME.")
@click.option(
    "--tier-credentials",
    metavar="SOURCE",
    help="A file with the bucket's keys, which is copied, or `machine` for the machines' own identity.",
)
@click.option(
    "--backup-users/--no-backup-users",
    default=None,
    help="Whether backups hold the users' password verifiers.  [default: yes for a new folder]",
)
@click.option("--vault", metavar="URL", help="Copy the newest backup to this other bucket every day.")
@click.option("--vault-options", metavar="NAME=VALUE,...", help="Like --tier-options, for the vault.")
@click.option("--vault-credentials", metavar="SOURCE", help="Like --tier-credentials, for the vault.")
@click.option(
    "--vault-keep",
    type=click.IntRange(min=1),
    metavar="COUNT",
    help="Prune the vault to this many copies every day.  [default: keep all]",
)
@click.option(
    "--monitor-url-file",
    metavar="FILE",
    help="Report the cluster's health every five minutes to the URLs in this file, as Healthchecks expects. "
    "It has one line for each machine that reports.",
)
@click.option("--name", metavar="NAME", help="The name of the admin's context.  [default: the folder's]")
@click.option("--use", "is_used", is_flag=True, help="Make it the current context.")
@click.option(
    "--danger", is_flag=True, help="Mark the context, so that destructive commands ask for its name."
)
@click.option(
    "--update",
    "updates",
    is_flag=True,
    help="Also replace outdated addresses and options, and the units and scripts that nobody has edited.",
)
@click.option("--renew", is_flag=True, help="Only renew the folder's certificates, for a year from now.")
@local_options
@pass_invocation
def prepare(invocation: Invocation, /, *, path: Path, renew: bool, **options: Any) -> None:
    """Write the settings, certificates and systemd units for secured machines.

    FOLDER gets a certificate authority, the admin's certificate, and for each IP address or host name a
    folder with a script that installs it. The command saves the admin's context and prints the next steps.
    It contacts no machine, and does not need root.

    Run it again to add machines or options. It keeps your edits, and a new machine gets the first one's
    settings and units. Machines after the third run only a broker.

    \b
    streamctl cluster prepare production 192.0.2.1 --kafka --use
    streamctl cluster prepare production 192.0.2.2 192.0.2.3
    streamctl cluster prepare production --renew
    """
    if not find_spec("cryptography"):
        raise CommandError(f"creating certificates needs an extra: {install_command('server')}")
    if "" in options.values():
        raise click.UsageError("an option's value cannot be empty")
    if renew and (any(options.values()) or options["backup_users"] is not None):
        raise click.UsageError("--renew takes only the folder; add machines or options in a separate run")
    folder, advice = _renew(path) if renew else _prepare(path, **options)
    for line in advice:
        note(line)
    if invocation.is_data:
        emit(invocation, {"written": list(map(str, folder.written)), "kept": list(map(str, folder.kept))})


def _renew(path: Path) -> tuple[Folder, Iterable[str]]:
    from streamctl.commands.prepare.advice import after_renewing
    from streamctl.commands.prepare.folder import Folder

    folder = Folder(path)
    folder.renew()
    return folder, after_renewing(folder)


def _prepare(
    path: Path, *, name: str | None, is_used: bool, danger: bool, updates: bool, **options: Any
) -> tuple[Folder, Iterable[str]]:
    from streamctl.commands.prepare.admin_context import admin_context, save_context
    from streamctl.commands.prepare.advice import after_preparing
    from streamctl.commands.prepare.folder import Folder
    from streamctl.commands.prepare.plan import Plan
    from streamctl.commands.prepare.reading import read_plan
    from streamctl.commands.prepare.secret_files import read_secrets
    from streamctl.context_file import config_path

    before = read_plan(path)
    with usage_errors():
        if before is None:
            _refuse_address_as_folder(path)
        url_file, backup_users = options.pop("monitor_url_file"), options.pop("backup_users")
        plan = before or Plan(path.resolve().name, backup_users=backup_users is not False)
        plan = _with_backup_users(plan, wanted=backup_users, updates=updates)
        plan = _extended(plan, updates=updates, context=name, monitor=bool(url_file), **options)
        given = read_secrets(plan, options["tier_credentials"], options["vault_credentials"], url_file)
    context = replace(admin_context(path, plan), danger=danger)
    folder = Folder(path, is_new=before is None, updates=updates)
    folder.prepare(plan, given_secrets=given)
    if not save_context(context, updates=updates, is_used=is_used):
        folder.kept.append(config_path())
    return folder, after_preparing(folder, before, plan)


def _refuse_address_as_folder(path: Path) -> None:
    if str(path).replace(".", "").isdigit() and path.suffix:
        raise ValueError(f"name a folder before the addresses: `streamctl cluster prepare production {path}`")


def _with_backup_users(plan: Plan, *, wanted: bool | None, updates: bool) -> Plan:
    """Apply --backup-users or its opposite, if either was given. Raises ValueError."""
    if wanted is None or wanted == plan.backup_users:
        return plan
    if not updates:
        raise ValueError("changing whether backups hold the users replaces the backup's unit; add --update")
    return replace(plan, backup_users=wanted)


def _extended(before: Plan, *, hosts: tuple[str, ...], updates: bool, **options: Any) -> Plan:
    """Add the command's machines and options to those of earlier runs. Raises ValueError."""
    from streamctl.commands.prepare.plan import KEYS_FILE, SETTINGS, VAULT_KEYS_FILE, checked_host
    from streamkeep_common.seams.buckets.configuration import MACHINE

    given = {name: value for name, value in options.items() if value}
    for name, file in (("tier_credentials", KEYS_FILE), ("vault_credentials", VAULT_KEYS_FILE)):
        if given.get(name, MACHINE) != MACHINE:
            given[name] = f"{SETTINGS}/{file}"
    for name in given.keys() - {"context"}:
        if getattr(before, name) and getattr(before, name) != given[name] and not updates:
            raise ValueError(f"the folder has another --{name.replace('_', '-')}; add --update to change it")
    plan = replace(before.with_hosts([checked_host(each) for each in hosts]), **given)
    plan.check()
    return plan
