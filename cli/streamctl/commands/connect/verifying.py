"""Implements `streamctl connect verify`, which compares a connector's database tables with their topics."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from streamctl.commands.connect.control import name_of, with_control
from streamctl.commands.connect.definitions import is_file, load
from streamctl.errors import CommandError, ExitCode
from streamctl.invocation import Invocation
from streamctl.reports.connectors import find_connector
from streamctl.reports.table import Table
from streamctl.text import counted
from streamctl.ui.output import emit, note
from streamctl.ui.progress import status_line
from streamkeep.connect import Refused, Unavailable
from streamkeep.connect.control.log import ControlLog
from streamkeep.connect.control.state import Entry
from streamkeep.connect.settings.definition import Definition
from streamkeep.connect.tasks.progress import error_text
from streamkeep.connect.verification.comparison import Comparison, Result
from streamkeep.connect.verification.trust import is_harmless
from streamkeep.connect.workers.standalone import check_runtime


def verify(invocation: Invocation, target: str, pairs: Sequence[str], *, limit: int, trust: bool) -> None:
    given = load(target, pairs) if is_file(target) or pairs else None

    async def work(log: ControlLog) -> list[Result]:
        entry = find_connector(log, name_of(target, pairs))
        runtime = check_runtime(log, given or _definition_of(entry, trust=trust))
        redact = runtime.context().redact
        with status_line(is_logged=True) as show:

            def on_progress(table: str, activity: str, count: int) -> None:
                show(f"{table}: {activity}" + (f" ({count:,})" if count else ""))

            try:
                return await Comparison(log, runtime, limit=limit, on_progress=on_progress).run()
            except (Refused, Unavailable) as error:
                code = ExitCode.UNAVAILABLE if isinstance(error, Unavailable) else ExitCode.FAILED
                raise CommandError(redact(error_text(error)), code) from None

    results = with_control(invocation, work)
    if not results:
        raise CommandError("there is nothing to compare: the connector's settings match no topic or table")
    _report(invocation, results)


def _definition_of(entry: Entry, *, trust: bool) -> Definition:
    name = entry.definition.name
    if entry.runner:
        file = f"{name}.toml"
        if Path(file).is_file() and (definition := load(file)).name == name:
            note(f"Using the settings in {file}.")
            return definition
        raise CommandError(
            f"'{name}' was started by `run`, so its settings are not stored; pass its file, or the "
            "arguments that you gave to `streamctl connect run`, instead of its name",
            ExitCode.USAGE,
        )
    if not trust and not is_harmless(entry.definition):
        raise CommandError(
            f"the stored settings of '{name}' could run code on this machine, or send this machine's "
            "credentials to another host; pass the connector's file, or review the settings with "
            f"`streamctl connect status {name} -o json` and add --trust-settings",
            ExitCode.USAGE,
        )
    return entry.definition


def _report(invocation: Invocation, results: Sequence[Result]) -> None:
    summary = Table(
        ("TABLE", "TOPICS", "ROWS", "MISSING", "STALE", "EXTRA", "CHANGING"),
        [
            (each.table, " ".join(each.topics), each.rows, *each.counts.values(), each.unsettled)
            for each in results
        ],
        optional=["TOPICS"],
    )
    keys = [(each.table, kind, _key_text(key)) for each in results for kind, key in each.differences]
    details = [Table(("TABLE", "PROBLEM", "KEY"), keys)] if keys else []
    emit(invocation, [_fields(each) for each in results], summary, *details)
    for each in results:
        if each.notice:
            note(each.notice)
    total = sum(sum(each.counts.values()) for each in results)
    if not total:
        note("No differences found.")
        return
    for text in dict.fromkeys(text for each in results for text in each.notes):
        note(text)
    more = f"; {len(keys):,} listed, raise --limit for more" if len(keys) < total else ""
    raise CommandError(f"found {counted(total, 'difference')}{more}", ExitCode.UNHEALTHY)


def _fields(result: Result) -> dict[str, object]:
    return {
        "table": result.table,
        "topics": list(result.topics),
        "rows": result.rows,
        **{str(kind): count for kind, count in result.counts.items()},
        "changing": result.unsettled,
        "differences": [{"problem": kind, "key": _key_text(key)} for kind, key in result.differences],
        "notes": [*result.notes, result.notice] if result.notice else result.notes,
    }


def _key_text(key: bytes) -> str:
    return key.decode(errors="backslashreplace")
