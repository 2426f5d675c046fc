"""`streamctl quota`: list, set and remove client quotas."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import Invocation, cluster_options, dry_run_option, pass_invocation, usage_errors
from streamctl.reports.access import quotas_table
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamkeep import Quota

_principal_argument = click.argument("principal", default="")
_client_id_option = click.option(
    "--client-id", default="", metavar="ID", help="Only clients with this id; '*' = each id."
)


def _size(_context: click.Context, _parameter: click.Parameter, text: str | None) -> int | None:
    from streamkeep_common.authorization.validation import MAX_QUOTA_LIMIT
    from streamkeep_common.settings.types import size

    try:
        return None if text is None else size(1, MAX_QUOTA_LIMIT).parse(text.removesuffix("/s"))
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


@click.group(cls=NounGroup)
def quota() -> None:
    """Limit the bytes, requests and connections of principals and client ids."""


@quota.command("list")
@cluster_options
@pass_invocation
def list_(invocation: Invocation, /) -> None:
    """List all quotas."""
    from streamctl.connection import ask

    quotas = ask(invocation, lambda cluster: cluster.admin.list_quotas())
    emit(invocation, [each._asdict() for each in quotas], quotas_table(quotas))


@quota.command("set")
@_principal_argument
@_client_id_option
@click.option(
    "--produce", "produce_bytes_per_s", metavar="SIZE", callback=_size, help="Bytes written per second."
)
@click.option("--fetch", "fetch_bytes_per_s", metavar="SIZE", callback=_size, help="Bytes read per second.")
@click.option(
    "--requests", "requests_per_s", type=click.IntRange(min=1), metavar="N", help="Requests per second."
)
@click.option(
    "--connections",
    type=click.IntRange(min=1),
    metavar="N",
    help="Produce and fetch connections; more are throttled.",
)
@dry_run_option
@cluster_options
@pass_invocation
def set_(
    invocation: Invocation, /, *, principal: str, client_id: str, dry_run: bool, **limits: int | None
) -> None:
    """Set limits for a principal, a client id or both. Other limits are left unchanged.

    \b
    streamctl quota set User:shop --produce 10MiB
    streamctl quota set 'User:*' --fetch 50MiB --connections 100

    'User:*' is the default for each principal. Each server enforces the limits separately, by throttling
    clients that exceed them.
    """
    from streamctl.connection import ask
    from streamkeep import Quota

    if not any(limits.values()):
        raise click.UsageError("give at least one of --produce, --fetch, --requests and --connections")
    wanted = Quota(principal, client_id, **limits)
    with usage_errors():
        result = ask(invocation, lambda cluster: cluster.admin.set_quota(wanted, validate_only=dry_run))
    _show(invocation, result, dry_run=dry_run)


@quota.command()
@_principal_argument
@_client_id_option
@click.option("--produce", "produce_bytes_per_s", is_flag=True, help="The limit on bytes written.")
@click.option("--fetch", "fetch_bytes_per_s", is_flag=True, help="The limit on bytes read.")
@click.option("--requests", "requests_per_s", is_flag=True, help="The limit on requests.")
@click.option("--connections", is_flag=True, help="The limit on connections.")
@dry_run_option
@cluster_options
@pass_invocation
def remove(
    invocation: Invocation, /, *, principal: str, client_id: str, dry_run: bool, **limits: bool
) -> None:
    """Remove the named limits of a quota, or all of them."""
    from streamctl.connection import ask
    from streamkeep_common.authorization.validation import check_quota_entity

    with usage_errors():
        check_quota_entity(principal, client_id)
    quotas = ask(invocation, lambda cluster: cluster.admin.list_quotas())
    if not any((each.principal, each.client_id) == (principal, client_id) for each in quotas):
        raise CommandError("there is no such quota; `streamctl quota list` shows them", ExitCode.NOT_FOUND)
    names = [name for name, is_named in limits.items() if is_named] or None
    left = ask(
        invocation,
        lambda cluster: cluster.admin.remove_quota(principal, client_id, limits=names, validate_only=dry_run),
    )
    _show(invocation, left, dry_run=dry_run)


def _show(invocation: Invocation, result: Quota, *, dry_run: bool) -> None:
    emit(invocation, result._asdict(), quotas_table([result]))
    if dry_run:
        note("Nothing was changed.")
