"""`streamctl cluster health`: print health's findings, and turn them into a verdict and an exit code."""

from __future__ import annotations

import sys
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import click

from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import Invocation, cluster_options, pass_invocation
from streamctl.text import counted
from streamctl.ui.output import emit, note
from streamctl.watch import WatchedCommand, query_and_show, watch_option

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamctl.reports.problems import Problem, Strictness
    from streamkeep import StreamkeepError
    from streamkeep.admin.tier_status import TierStatus


class _Report(NamedTuple):
    """Health's findings, and the status of tiered storage, which tells when the last backup was made."""

    found: list[Problem]
    tier: TierStatus | StreamkeepError | None


@click.command(cls=WatchedCommand)
@click.option(
    "--wait", is_flag=True, help="Wait until the cluster has recovered, for at most --timeout (30 s)."
)
@click.option(
    "--strict/--no-strict",
    default=None,
    help="Whether to fail for warnings, as is the default without --wait. --strict also fails for checks "
    "that your role may not make.",
)
@click.option(
    "--exempt-code",
    "exempt_codes",
    multiple=True,
    metavar="CODE",
    help="Do not fail for warnings with this code. Repeatable.",
)
@click.option(
    "--exempt-name",
    "exempt_names",
    multiple=True,
    metavar="NAME",
    help="Do not fail for warnings about this application, queue, group or other subject. Repeatable.",
)
@watch_option
@cluster_options
@pass_invocation
def health(
    invocation: Invocation,
    /,
    *,
    wait: bool,
    strict: bool | None,
    exempt_codes: tuple[str, ...],
    exempt_names: tuple[str, ...],
    watch_s: float | None,
) -> None:
    """Report the cluster's problems. Exits with 0 if it is healthy, 10 if not, and 4 if it is unreachable.

    It checks the quorum, coordinators, brokers, log directories, partition leaders, in-sync replicas, tiered
    storage, and consumer groups that are over a minute behind and whose lag is growing.

    It also reports what stays until somebody acts: failed connectors, mirror links that do not copy, hanging
    transactions, rack violations and brokers that are set aside. --wait lists these, but neither waits nor
    fails for them. It does wait until a broker that is set aside has caught up.

    Notices, such as dead letters or an uneven cluster, do not change the exit code. They go to stderr, or
    under `notices` in JSON. JSON lists all readers that retention endangers or that keep records beyond it,
    and text the ten nearest to a loss and the ten that keep most.

    A warning says that protection is gone or soon will be, such as a failing backup or an expiring
    certificate, or that a check has failed. Warnings fail the command, unless you pass --no-strict or --wait.
    A check that your role may not make is shown as unchecked. The manual's page on health's findings lists
    every code.

    \b
    streamctl cluster health || send-alert
    streamctl cluster health --exempt-name nightly-reports
    streamctl cluster health --no-strict            only whether the cluster serves
    streamctl cluster health --wait --timeout 1h    after a restart; shows how the replicas catch up
    """
    from streamctl.connection import ask
    from streamctl.reports.problems import Strictness, faults, passing

    if wait and watch_s is not None:
        raise click.UsageError("--wait and --watch cannot be used together")
    strictness = Strictness(not wait if strict is None else strict, bool(strict), exempt_codes, exempt_names)
    _check_exemptions(strictness)
    last: list[Problem] = []

    def show(report: _Report) -> None:
        last[:] = report.found
        _show_health(invocation, report, strictness)

    if wait:
        show(ask(invocation, partial(_wait, timeout_s=invocation.stall_timeout_s)))
    else:
        query_and_show(invocation, watch_s, _check, show)
    # A restart has succeeded even if a connector was down before it, so --wait ignores lasting problems.
    problems = passing(last) if wait and not strict else faults(last)
    _fail_if_unhealthy(problems, strictness.failing_warnings(last))


async def _check(cluster: Cluster) -> _Report:
    from streamctl.reports.health import all_problems, read_state

    state = await read_state(cluster)
    return _Report(await all_problems(cluster, state), state.tier)


async def _wait(cluster: Cluster, *, timeout_s: float) -> _Report:
    from streamctl.commands.recovering import until_healthy
    from streamctl.reports.problems import passing
    from streamctl.reports.tier import read_tier

    found = await until_healthy(cluster, timeout_s=timeout_s)
    # A cluster that has not recovered may not answer, and the time is up.
    return _Report(found, None if passing(found) else await read_tier(cluster))


def _check_exemptions(strictness: Strictness) -> None:
    from streamctl.reports.health_kinds import warning_codes

    if (strictness.exempt_codes or strictness.exempt_names) and not strictness.fails_for_warnings:
        raise click.UsageError(
            "--exempt-code and --exempt-name have no effect with --no-strict, or with --wait but no --strict"
        )
    known = warning_codes()
    for code in strictness.exempt_codes:
        if code not in known:
            choices = ", ".join(sorted(known))
            raise click.UsageError(f"--exempt-code: no warning has the code {code!r}; choose from {choices}")


def _show_health(invocation: Invocation, report: _Report, strictness: Strictness) -> None:
    from streamctl.reports.backup_health import backup_age_text
    from streamctl.reports.problems import faults, health_fields, notices, problems_table, warnings
    from streamctl.reports.retention.notices import abridged
    from streamkeep.admin.tier_status import TierStatus

    found, tier = report.found, report.tier if isinstance(report.tier, TierStatus) else None
    failing = [*faults(found), *strictness.failing_warnings(found)]
    if failing or invocation.is_data:
        fields = health_fields(found, strictness) | {"last_backup_ms": tier and tier.last_backup_ms}
        emit(invocation, fields, problems_table(failing))
    else:
        _show_healthy(warnings(found))
    if invocation.is_data:
        return
    if tier and tier.last_backup_ms and sys.stdout.isatty():  # Cron would mail any line on stderr.
        note(f"The last backup was made {backup_age_text(tier)}.")
    in_table = set(failing)
    others = abridged([each for each in notices(found) if each not in in_table])
    for each in sorted(others, key=lambda each: not each.is_warning):
        rank = "Unchecked" if each.is_denied else "Warning" if each.is_warning else "Notice"
        note(f"{rank}: {each.kind} {each.name}: {each.problem}")


def _show_healthy(warnings: list[Problem]) -> None:
    denied = sum(each.is_denied for each in warnings)
    counts = [counted(len(warnings) - denied, "warning")] if len(warnings) > denied else []
    counts += [f"{counted(denied, 'check')} left out"] if denied else []
    verdict = f"healthy, with {' and '.join(counts)}"
    if warnings and sys.stdout.isatty():
        click.echo(verdict)
        return
    click.echo("healthy")  # Scripts compare the output with this word.
    if warnings:
        note(f"The cluster is {verdict}.")


def _fail_if_unhealthy(problems: list[Problem], warnings: list[Problem]) -> None:
    by_noun = {"problem": problems, "warning": warnings}
    counts = [counted(len(found), noun) for noun, found in by_noun.items() if found]
    if counts:
        raise CommandError(f"the cluster has {' and '.join(counts)}", ExitCode.UNHEALTHY)
