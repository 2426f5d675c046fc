"""`streamctl tier`: enable tiered storage, show its status and verify its bucket."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import click

from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import Invocation, cluster_options, dry_run_option, pass_invocation, usage_errors
from streamctl.text import counted, size_text
from streamctl.ui.command_groups import NounGroup
from streamctl.ui.output import emit, note
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep.admin.tier_status import TierStatus
    from streamkeep.admin.tier_verification import TierVerification

_MAX_DELAY_MS = 3650 * 86_400_000
_topics_argument = click.argument("topics", metavar="[TOPIC]...", nargs=-1)


def _delay(_context: click.Context, _parameter: click.Parameter, text: str | None) -> int | None:
    from streamkeep_common.settings.types import duration

    try:
        return None if text is None else duration(0, _MAX_DELAY_MS).parse(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


@click.group(cls=NounGroup)
def tier() -> None:
    """Keep old records in a bucket: enable tiered storage, show its status and verify it."""


@tier.command()
@click.argument("url")
@click.option(
    "--delete-delay",
    "delete_delay_ms",
    metavar="DURATION",
    callback=_delay,
    help="How long backups and deleted topics can be restored.  [default: unchanged, initially 7d]",
)
@click.option("--moved", is_flag=True, help="All objects have been copied from the previous URL to this one.")
@dry_run_option
@cluster_options
@pass_invocation
def enable(
    invocation: Invocation, /, *, url: str, delete_delay_ms: int | None, moved: bool, dry_run: bool
) -> None:
    """Name the cluster's bucket, and wait until every broker can use it.

    URL is s3://bucket/prefix, gs://bucket/prefix, az://container/prefix, or file:///folder for a folder that
    all brokers share. It contains no keys: brokers get those through their setting tier_credentials, and an
    endpoint through tier_options. Topics are uploaded once they have the setting tier=on.

    \b
    streamctl tier enable s3://archive/prod
    streamctl topic alter flights --set tier=on --set local_retention_ms=6h
    """
    from streamctl.connection import ask
    from streamkeep_common.bucket_urls import checked_bucket_url

    with usage_errors():
        url = checked_bucket_url(url)
    ask(
        invocation,
        lambda cluster: cluster.admin.enable_tier(
            url, delete_delay_ms=delete_delay_ms, moved=moved, validate_only=dry_run
        ),
    )
    if dry_run:
        note(f"Would use {url}. Whether the brokers can reach it was not checked.")
    else:
        note(f"Every online broker can use {url}. Topics with tier=on are uploaded to it.")
    if invocation.is_data:
        emit(invocation, {"url": url})


@tier.command(cls=WatchedCommand)
@_topics_argument
@watch_option
@cluster_options
@pass_invocation
def status(invocation: Invocation, /, *, topics: tuple[str, ...], watch_s: float | None) -> None:
    """Show the bucket, and the sizes and uploads of each tiered topic, or of each partition of TOPIC.

    ON DISK is the size of the leader's replica. Exits with 10 if there is a problem, or if a broker or leader
    did not report.
    """
    from streamctl.reports import tier as report
    from streamctl.reports.problems import problems_table

    last: list[TierStatus] = []

    def show(found: TierStatus) -> None:
        last[:] = [found]
        rows = (report.partitions_table if topics else report.topics_table)(found.partitions)
        problems = problems_table(list(report.tier_problems(found)))
        tables = [] if found.url is None else [report.bucket_table(found), rows, problems]
        emit(invocation, report.status_fields(found), *(each for each in tables if each.rows))
        if found.url is None:
            note("Tiered storage is not enabled; `streamctl tier enable URL` enables it.")
        elif not found.partitions:
            note("Nothing is tiered; `streamctl topic alter TOPIC --set tier=on` starts a topic's uploads.")

    query_and_show(invocation, watch_s, lambda cluster: cluster.admin.describe_tier(topics), show)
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
    from streamctl.ui.progress import status_line
    from streamkeep_common.seams.buckets.opening import open_bucket

    opener = partial(open_bucket, options=tier_options, credentials=tier_credentials)

    async def work(cluster: Cluster) -> TierVerification:
        with status_line() as draw:

            def progress(done: int, total: int) -> None:
                draw(f"Checked {size_text(done)} of {size_text(total)}")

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
