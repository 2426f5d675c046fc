"""Plans, shows, confirms and carries out a switchover, a failover or a failback."""

from __future__ import annotations

import sys
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING

from streamctl.invocation import Invocation
from streamctl.reports.table import Cell, Table
from streamctl.text import counted, seconds_text
from streamctl.ui.output import emit, note

if TYPE_CHECKING:
    from streamkeep.mirror.operations.plans import Report

FRESH_S = 5.0
"""How long a plan may wait for its confirmation before it is made again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Change:
    """One command that changes which cluster accepts writes."""

    invocation: Invocation
    link: str
    outcome: str
    """The new state of the changed topics, such as "writable"."""
    operate: Callable[[bool], Report]
    """Runs the operation. Its argument is `dry_run`."""
    confirm: Callable[[], None]
    left_halfway: Callable[[], list[str]]
    """Asks the clusters what an unfinished run has left, and returns messages about it."""

    def run(self, *, dry_run: bool, yes: bool) -> Report:
        """Carry out the command, or with `dry_run` only plan it, and print its report."""
        if not dry_run:
            self._ask(yes=yes)
        report = self.operate(True) if dry_run else self._act()
        if self.invocation.is_data or report.partitions:
            emit(self.invocation, _report_fields(self.link, report, dry_run=dry_run), _topics_table(report))
        self._describe(report, dry_run=dry_run)
        return report

    def _ask(self, *, yes: bool) -> None:
        """Show the plan and ask for confirmation, and do so again if the plan gains a warning meanwhile."""
        from streamkeep_common.seams.real.clock import RealClock

        if yes or not sys.stdin.isatty():
            self.confirm()
            return
        plan, clock = self.operate(True), RealClock()
        while plan.topics or plan.warnings:
            for topic, (partitions, cut, saved) in _totals(plan).items():
                counts = f"{counted(cut, 'offset')} to cut, {counted(saved, 'record')} to save"
                note(f"{topic}: {counted(partitions, 'partition')}, {counts}")
            self._describe(plan, dry_run=True)
            asked_s = clock.monotonic()
            self.confirm()
            if clock.monotonic() < asked_s + FRESH_S:
                return
            confirmed, plan = plan, self.operate(True)
            if _risks(plan) <= _risks(confirmed):
                return
            note("the plan has changed:")

    def _act(self) -> Report:
        from streamkeep_common.errors import StreamkeepError

        try:
            return self.operate(False)
        except KeyboardInterrupt:
            for message in self.left_halfway() or [
                "no topic was left halfway; run this command again to finish"
            ]:
                note(f"interrupted: {message}")
            raise
        except StreamkeepError:
            for message in self.left_halfway():
                note(f"warning: {message}")
            raise

    def _describe(self, report: Report, *, dry_run: bool) -> None:
        from streamctl.formats.batch_text import moment
        from streamkeep.mirror.companions import SCHEMAS_APART
        from streamkeep_common.findings import Severity, merged

        if report.point_time_ms is not None:
            note(f"restore point: {moment(report.point_time_ms)}")
        if report.groups:
            note(f"{'would set' if dry_run else 'set'} the offsets of {counted(len(report.groups), 'group')}")
        for kind, text in merged(report.details):
            if kind.severity is not Severity.NOTICE or kind.code == SCHEMAS_APART.code:
                note(f"warning: {text} [{kind.code}]")
        if report.pause_ms is not None:
            note(f"writers were paused for {seconds_text(report.pause_ms / 1_000)}")
        if report.topics:
            note(f"{counted(len(report.topics), 'topic')} {'would be' if dry_run else 'now'} {self.outcome}")
        else:
            note("nothing to do" + (f": already {self.outcome}" if report.unchanged_topics else ""))


def _risks(plan: Report) -> set[object]:
    """Return what the user agrees to with a plan, without the offsets that change while clients run."""
    from streamkeep.mirror.codes import subject_of

    return {*plan.topics, *map(subject_of, plan.details)}


def _report_fields(name: str, report: Report, *, dry_run: bool) -> dict[str, object]:
    partitions = [
        {
            "topic": each.topic_partition.topic,
            "partition": each.topic_partition.partition,
            "end_offset": each.end_offset,
            "kept_offset": each.kept_offset,
            "saved_records": each.saved_records,
            "expired_offsets": each.expired_offsets,
        }
        for each in report.partitions
    ]
    return {
        "name": name,
        "dry_run": dry_run,
        **asdict(replace(report, partitions=[], details=[])),
        "details": [each.to_json() for each in report.details],
        "partitions": partitions,
    }


def _totals(report: Report) -> dict[str, list[int]]:
    """Return the numbers of partitions, cut offsets and saved records of each topic, sorted by name."""
    totals: dict[str, list[int]] = {}
    for each in report.partitions:
        row = totals.setdefault(each.topic_partition.topic, [0, 0, 0])
        row[:] = row[0] + 1, row[1] + each.end_offset - each.kept_offset, row[2] + each.saved_records
    return dict(sorted(totals.items()))


def _topics_table(report: Report) -> Table:
    rows: list[list[Cell]] = [[topic, *row] for topic, row in _totals(report).items()]
    return Table(("TOPIC", "PARTITIONS", "CUT-OFFSETS", "SAVED-RECORDS"), rows)
