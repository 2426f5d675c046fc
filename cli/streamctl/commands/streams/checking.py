"""Tries a program against the cluster, for `streams check`."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from streamctl.errors import CommandError
from streamctl.escaping import escape_text
from streamkeep.streams import App, TopologyError
from streamkeep.streams.runtime.deployment_plan import Plan, check_deployment, check_members
from streamkeep.streams.runtime.registry import Registry

if TYPE_CHECKING:
    from streamctl.cluster import Cluster


async def check_program(cluster: Cluster, app: App, *, after_stop: bool, accept: Iterable[str] = ()) -> Plan:
    """Return what deploying the program would do, or raise its refusal."""
    options = replace(app._options, accepted=frozenset(accept))
    try:
        planned = await check_deployment(cluster.client, app._graph, options)
    except TopologyError as error:  # Unlike other errors, it has a line for each refusal.
        raise CommandError(escape_text(str(error))) from error
    if not after_stop:
        try:
            await check_members(
                Registry(cluster.client, app.name), cluster.client.clock, planned.can_run_beside
            )
        except TopologyError as error:
            changes = "".join(f"\n  {each.text}" for each in planned.changes)
            raise CommandError(
                f"{error.message}. It is accepted once the old processes have stopped, which --after-stop "
                f"assumes.{changes}"
            ) from error
    return planned
