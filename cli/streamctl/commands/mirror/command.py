"""`streamctl mirror run|list|status|pause|resume|skip|delete`: manage the links between clusters."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from streamctl.commands.mirror.links import link_options, load_link
from streamctl.commands.mirror.regions import check_name, drill, failback, failover, switchover
from streamctl.contexts.danger import confirm_change
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import (
    Invocation,
    Seconds,
    cluster_options,
    dry_run_option,
    list_options,
    pass_invocation,
    yes_option,
)
from streamctl.previews import Facts
from streamctl.text import counted
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamkeep.mirror.status import MirrorStatus


@click.group(cls=NounGroup)
def mirror() -> None:
    """Copy topics to another cluster, and move clients there."""


@mirror.command()
@link_options
@click.option(
    "--metrics-listen",
    "metrics_address",
    metavar="HOST:PORT",
    help="Serve Prometheus metrics at this address.",
)
@pass_invocation
def run(invocation: Invocation, /, *, file: Path, reverse: bool, metrics_address: str | None) -> None:
    """Run a link until Ctrl-C. Several processes with the same file share its partitions.

    \b
    name = "dr"
    source = "a"           # a context, host:port, or kafka://host:port
    destination = "b"
    topics = ["orders", "shop.*"]

    Run the link near its destination. After a switchover or a failback, run it with --reverse.
    """
    from streamctl.commands.mirror.running import run_until_interrupted

    run_until_interrupted(invocation, load_link(invocation, file, reverse=reverse), metrics_address)


@mirror.command("list", cls=WatchedCommand)
@watch_option
@list_options
@pass_invocation
def list_(invocation: Invocation, /, *, watch_s: float | None) -> None:
    """List the links that copy into this cluster, with their lag."""
    from streamctl.reports.links import list_links
    from streamctl.reports.mirrors import summary_fields, summary_table

    def show(links: list[MirrorStatus]) -> None:
        data = [summary_fields(each) for each in links]
        emit(invocation, data, summary_table(links), names=[each.name for each in links])

    query_and_show(invocation, watch_s, list_links, show)


@mirror.command(cls=WatchedCommand)
@click.argument("name")
@click.option(
    "--max-lag",
    "max_lag_s",
    type=Seconds(min=0),
    metavar="SECONDS",
    help="Exit with 10 unless the link runs without errors and every mirror lags at most this: 5, 30s, 2m.",
)
@watch_option
@cluster_options
@pass_invocation
def status(invocation: Invocation, /, *, name: str, max_lag_s: float | None, watch_s: float | None) -> None:
    """Show a mirror link's topics, lag and errors. Connect to the cluster that the link copies to.

    Records older than LAG have all been copied, and would survive a failover. LAG keeps growing while the
    link is stopped. An empty LAG is unknown: records of any age may be missing.

    HOLES counts how often the source deleted records before they were copied. CUTS counts how often a mirror
    topic was truncated or had to start over.
    """
    from streamctl.reports.mirrors import status_fields, status_tables

    if max_lag_s is not None and watch_s is not None:
        raise click.UsageError("--max-lag and --watch cannot be used together")
    check_name(name)

    def show(link: MirrorStatus) -> None:
        emit(invocation, status_fields(link), *status_tables(link))
        if max_lag_s is not None:
            _check_health(link, max_lag_s)

    query_and_show(invocation, watch_s, lambda cluster: cluster.admin.describe_mirror(name), show)


def _check_health(link: MirrorStatus, max_lag_s: float) -> None:
    if link.state != "running":
        raise CommandError(f"link {link.name} is {link.state}", ExitCode.UNHEALTHY)
    if not link.topics:
        raise CommandError(f"link {link.name} has no topics", ExitCode.UNHEALTHY)
    for topic in (each for each in link.topics if each.state == "copying"):
        if topic.lag_s is None:
            raise CommandError(
                f"topic {topic.topic}: {topic.detail}"
                if topic.detail
                else f"topic {topic.topic} has no complete restore point yet; wait for the link to catch up",
                ExitCode.UNHEALTHY,
            )
        if topic.lag_s > max_lag_s:
            raise CommandError(f"topic {topic.topic} lags by {topic.lag_s:.1f} s", ExitCode.UNHEALTHY)


@mirror.command()
@click.argument("name")
@click.argument("topics", nargs=-1, required=True, metavar="TOPIC...")
@cluster_options
@pass_invocation
def pause(invocation: Invocation, /, *, name: str, topics: tuple[str, ...]) -> None:
    """Stop copying some topics of a link. Connect to the cluster that the link copies to.

    Their lag grows and the link counts as degraded, but they no longer hold up its other topics. Resume them
    before the source's retention deletes what they have missed.
    """
    from streamctl.connection import ask

    check_name(name)
    _show_changed(
        invocation, name, ask(invocation, lambda cluster: cluster.admin.pause_mirror(name, topics)), "paused"
    )


@mirror.command()
@click.argument("name")
@click.argument("topics", nargs=-1, required=True, metavar="TOPIC...")
@cluster_options
@pass_invocation
def resume(invocation: Invocation, /, *, name: str, topics: tuple[str, ...]) -> None:
    """Copy paused topics of a link again. Connect to the cluster that the link copies to."""
    from streamctl.connection import ask

    check_name(name)
    _show_changed(
        invocation,
        name,
        ask(invocation, lambda cluster: cluster.admin.resume_mirror(name, topics)),
        "resumed",
    )


def _show_changed(invocation: Invocation, name: str, topics: list[str], verb: str) -> None:
    if invocation.is_data:
        emit(invocation, {"name": name, "topics": topics})
    else:
        note(f"{verb} {', '.join(topics)}" if topics else "nothing to do")


@mirror.command()
@click.argument("name")
@click.argument("topic")
@click.option("--partition", type=click.IntRange(0, 2**31 - 1), required=True, help="The stopped partition.")
@click.option(
    "--offset", type=click.IntRange(0, 2**62), required=True, help="The offset that the status names."
)
@yes_option
@cluster_options
@pass_invocation
def skip(invocation: Invocation, /, *, name: str, topic: str, partition: int, offset: int, yes: bool) -> None:
    """Leave out a Kafka record that a link cannot copy. Connect to the cluster that the link copies to.

    The mirror never gets that record. The link's status counts it, and a switchover warns of it.
    """
    from streamctl.connection import ask, asking
    from streamctl.reports.facts import topic_facts

    check_name(name)
    record = f"the record at offset {offset} of {topic}-{partition}"
    shows = asking(invocation, topic_facts, [topic])
    confirm_change(invocation, f"Leave {record} out of the mirror for good?", yes=yes, shows=shows)
    ask(invocation, lambda cluster: cluster.admin.skip_mirror_record(name, topic, partition, offset))
    if invocation.is_data:
        emit(invocation, {"name": name, "topic": topic, "partition": partition, "offset": offset})
    else:
        note(f"the link will skip {record}")


@mirror.command()
@click.argument("name")
@click.option("--delete-topics", is_flag=True, help="Also delete the link's mirrors, with all their records.")
@dry_run_option
@yes_option
@cluster_options
@pass_invocation
def delete(invocation: Invocation, /, *, name: str, delete_topics: bool, dry_run: bool, yes: bool) -> None:
    """Delete what a stopped mirror link has stored in its destination cluster.

    A link copies topics from a source cluster to a destination cluster. Copied group offsets and ACLs remain,
    and so do topics that have been promoted (made writable). The source is not changed.
    """
    from streamctl.connection import ask
    from streamctl.reports.facts import topic_facts

    def call(*, validate_only: bool) -> list[str]:
        return ask(
            invocation,
            lambda cluster: cluster.admin.delete_mirror(
                name, delete_topics=delete_topics, validate_only=validate_only
            ),
        )

    def facts() -> Facts:
        doomed = call(validate_only=True)
        return ask(invocation, lambda cluster: topic_facts(cluster, doomed))

    check_name(name)
    topics = call(validate_only=True)
    what = f"link {name}" + (f" and {counted(len(topics), 'mirror topic')}" if topics else "")
    if not dry_run:
        confirm_change(invocation, f"Delete {what}?", yes=yes, shows=facts)
        topics = call(validate_only=False)
    if invocation.is_data:
        emit(invocation, {"name": name, "deleted_topics": topics})
    else:
        note(f"{'would delete' if dry_run else 'deleted'} {what}")


for _command in (switchover, failover, failback, drill):
    mirror.add_command(_command)
