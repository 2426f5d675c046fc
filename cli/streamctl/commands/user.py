"""`streamctl user`: manage users and their passwords.

Passwords are never accepted as command-line arguments, because `ps` would show them.
"""

from __future__ import annotations

import os
import sys
from typing import BinaryIO

import click

from streamctl.contexts.danger import confirm_change
from streamctl.errors import CommandError, ExitCode, did_you_mean
from streamctl.invocation import (
    F,
    Invocation,
    cluster_options,
    dry_run_option,
    list_options,
    pass_invocation,
    usage_errors,
    yes_option,
)
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note

MAX_PASSWORD_BYTES = 1_024


def _password_options(function: F) -> F:
    from_file = click.option(
        "--new-password-file",
        "file",
        type=click.File("rb"),
        metavar="FILE",
        help="Read the new password from this file; - is stdin.",
    )
    from_variable = click.option(
        "--new-password-env",
        "variable",
        metavar="VARIABLE",
        help="Take the new password from this environment variable.",
    )
    return from_file(from_variable(function))


@click.group(cls=NounGroup)
def user() -> None:
    """Create, list and delete users, and change their passwords."""


@user.command("list")
@list_options
@pass_invocation
def list_(invocation: Invocation, /) -> None:
    """List the users that have a password. Certificates and tokens need no user."""
    from streamctl.connection import ask

    names = ask(invocation, lambda cluster: cluster.admin.list_users())
    data = [_fields(name) for name in names]
    emit(invocation, data, Table(("NAME", "PRINCIPAL"), [list(each.values()) for each in data]), names=names)


@user.command()
@click.argument("name")
@_password_options
@dry_run_option
@cluster_options
@pass_invocation
def create(
    invocation: Invocation, /, *, name: str, file: BinaryIO | None, variable: str | None, dry_run: bool
) -> None:
    """Create a user. Prompts for its password unless an option says where it is.

    ACLs and quotas refer to it as User:NAME.
    """
    from streamctl.connection import ask

    with usage_errors():
        password = _password(name, file, variable)
        ask(invocation, lambda cluster: cluster.admin.create_user(name, password, validate_only=dry_run))
    _report(invocation, name, f"{'Would create' if dry_run else 'Created'} user {name}.")


@user.command("set-password")
@click.argument("name")
@_password_options
@dry_run_option
@cluster_options
@pass_invocation
def set_password(
    invocation: Invocation, /, *, name: str, file: BinaryIO | None, variable: str | None, dry_run: bool
) -> None:
    """Change a user's password. Its clients need the new one from then on."""
    from streamctl.connection import ask

    with usage_errors():
        password = _password(name, file, variable)
        ask(invocation, lambda cluster: cluster.admin.set_password(name, password, validate_only=dry_run))
    _report(invocation, name, f"{'Would change' if dry_run else 'Changed'} the password of {name}.")


@user.command()
@click.argument("name")
@yes_option
@dry_run_option
@cluster_options
@pass_invocation
def delete(invocation: Invocation, /, *, name: str, yes: bool, dry_run: bool) -> None:
    """Delete a user with its rights and quotas, and disconnect its clients. Asks first on a terminal.

    Rules that deny it something stay. A certificate of the same name loses the rights too.
    """
    from streamctl.commands.acl.consequences import consequences
    from streamctl.connection import ask, asking
    from streamctl.reports.facts import access_facts

    names = ask(invocation, lambda cluster: cluster.admin.list_users())
    if name not in names:
        raise CommandError(f"there is no user {name!r}{did_you_mean(name, names)}", ExitCode.NOT_FOUND)
    rules = ask(invocation, lambda cluster: cluster.admin.list_acls())
    rights = [each for each in rules if each.principal == f"User:{name}" and not each.deny]
    for warning in ask(invocation, lambda cluster: consequences(cluster, rules, rights)):
        note(f"warning: {warning}")
    what = f"user {name}" + (f" and its {counted(len(rights), 'allow rule')}" if rights else "")
    if not dry_run:
        shows = asking(invocation, access_facts)
        confirm_change(invocation, f"Delete {what}?", yes=yes, shows=shows)
    ask(invocation, lambda cluster: cluster.admin.delete_user(name, validate_only=dry_run))
    _report(invocation, name, f"{'Would delete' if dry_run else 'Deleted'} {what}.")


def _password(name: str, file: BinaryIO | None, variable: str | None) -> str:
    """Read the new password from a file, an environment variable or a prompt.

    Errors never quote the password. They do not quote `variable` either, in case the user passed the password
    there by mistake.
    """
    from streamkeep_common.authorization.validation import check_user_name

    check_user_name(name)
    if file is not None and variable is not None:
        raise ValueError("--new-password-file and --new-password-env cannot be used together")
    if file is not None:
        return _decoded(file.read(MAX_PASSWORD_BYTES + 1))
    if variable is not None:
        if variable not in os.environ:
            raise ValueError("the variable named by --new-password-env is not set")
        return _decoded(os.fsencode(os.environ[variable]))
    if not sys.stdin.isatty():
        raise ValueError("there is no terminal to prompt on: use --new-password-file or --new-password-env")
    return str(click.prompt(f"New password for {name}", hide_input=True, confirmation_prompt=True, err=True))


def _decoded(password: bytes) -> str:
    if len(password) > MAX_PASSWORD_BYTES:
        raise ValueError(f"the password is longer than {MAX_PASSWORD_BYTES} bytes")
    try:
        return password.decode("utf-8-sig").rstrip("\r\n")
    except UnicodeDecodeError:
        raise ValueError("the password is not UTF-8") from None


def _fields(name: str) -> dict[str, str]:
    return {"name": name, "principal": f"User:{name}"}


def _report(invocation: Invocation, name: str, text: str) -> None:
    if invocation.is_data:
        emit(invocation, _fields(name))
    note(text)
