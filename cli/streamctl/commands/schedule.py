"""The subcommands of `streamctl schedule`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from streamctl.completion import queues as complete_queue
from streamctl.contexts.danger import confirm_change
from streamctl.invocation import Invocation, cluster_options, list_options, pass_invocation, yes_option
from streamctl.previews import Facts
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamctl.cluster import Cluster


@click.group(cls=NounGroup)
def schedule() -> None:
    """Show and delete the periodic jobs that workers have declared."""


@schedule.command("list", cls=WatchedCommand)
@click.argument("queue", required=False, shell_complete=complete_queue)
@watch_option
@list_options
@pass_invocation
def list_(invocation: Invocation, /, *, queue: str | None, watch_s: float | None) -> None:
    """List the schedules of one queue or of all, with their last and next ticks in UTC.

    A tick is `missed` once no worker has enqueued it for two minutes. The next worker still enqueues it.
    """
    from streamctl.reports import schedules as reports
    from streamctl.reports.listings import readable_queues, warn_if_none_visible

    async def query(cluster: Cluster) -> list[reports.ScheduleView]:
        if queue is None:
            queues, topics = await readable_queues(cluster), await reports.visible_topics(cluster)
            await warn_if_none_visible(cluster, queues, "Queues and their schedules")
            return await reports.readable_schedules(cluster, queues, topics)
        if not (found := await reports.schedules_of(cluster, queue)):
            await cluster.admin.describe_queue(queue)  # Raises if the name is wrong.
        return found

    def show(found: list[reports.ScheduleView]) -> None:
        data = [reports.schedule_fields(each) for each in found]
        emit(invocation, data, reports.schedules_table(found), names=[each.info.name for each in found])

    query_and_show(invocation, watch_s, query, show)


@schedule.command()
@click.argument("queue", shell_complete=complete_queue)
@click.argument("name", metavar="SCHEDULE")
@yes_option
@cluster_options
@pass_invocation
def delete(invocation: Invocation, /, *, queue: str, name: str, yes: bool) -> None:
    """Stop a periodic job. Jobs that it has already enqueued still run.

    Remove the schedule from the program first, because a worker that declares it creates it again at its
    next start.

    \b
    streamctl schedule delete reports nightly
    """
    from streamctl.connection import ask
    from streamctl.reports.listings import groups_at_hand
    from streamkeep_common.topics import SCHEDULES_SUFFIX

    async def run(cluster: Cluster) -> None:
        await cluster.admin.delete_schedule(queue, name)
        timers = queue + SCHEDULES_SUFFIX
        if await cluster.admin.list_schedules(queue):
            return
        if any(each.group == timers for each in await groups_at_hand(cluster)):
            cluster.warn(
                f"The queue {timers} remains, because it has workers or you may not delete it. Once no "
                f"worker declares a schedule, run `streamctl queue delete {timers}`, or its timers will "
                "count as overdue jobs."
            )

    async def facts(cluster: Cluster) -> Facts:
        found = [each for each in await cluster.admin.list_schedules(queue) if each.name == name]
        return {f"schedule '{name}'": [(each.cron, each.time_zone, each.every) for each in found]}

    question = f"Delete schedule {name} of queue {queue}?"
    confirm_change(invocation, question, yes=yes, shows=lambda: ask(invocation, facts))
    ask(invocation, run)
    if invocation.is_data:
        emit(invocation, {"queue": queue, "name": name})
    else:
        note(f"deleted schedule {name} of queue {queue}")
