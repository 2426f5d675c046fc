"""`streamctl whoami`: show the principal as which the cluster authenticates the user."""

from __future__ import annotations

import click

from streamctl.invocation import Invocation, cluster_options, pass_invocation
from streamctl.reports.table import Table
from streamctl.ui.output import emit


@click.command()
@cluster_options
@pass_invocation
def whoami(invocation: Invocation) -> None:
    """Check the credentials, and show the principal that ACLs know them by."""
    from streamctl.connection import ask

    caller = ask(invocation, lambda cluster: cluster.admin.who_am_i())
    data = {"principal": caller.principal, "mechanism": caller.mechanism, "groups": list(caller.groups)}
    rows = [(each, caller.mechanism) for each in (caller.principal, *caller.groups)]
    emit(invocation, data, Table(("PRINCIPAL", "MECHANISM"), rows))
