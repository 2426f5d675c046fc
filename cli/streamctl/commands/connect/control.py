"""Implements the `streamctl connect` commands that change connectors.

Each change is written to the topic `__connect`, from which the workers read it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TypeVar

from streamctl.cluster import Cluster
from streamctl.commands.connect.definitions import is_file, load
from streamctl.commands.connect.recopying import topic_of_table
from streamctl.connection import ask
from streamctl.contexts.danger import confirm_change
from streamctl.errors import CommandError, ExitCode
from streamctl.escaping import escape_line
from streamctl.invocation import STALL_TIMEOUT_S, Invocation
from streamctl.previews import Facts
from streamctl.reports.connectors import find_connector, why_unserved
from streamctl.ui.output import emit, note
from streamkeep.connect.control.log import ControlLog, open_control
from streamkeep.connect.control.operations import change, dismiss, live_workers, register, task_views
from streamkeep.connect.control.state import CopyRequest, Entry, Wanted, subject_key
from streamkeep.connect.settings.definition import Definition
from streamkeep.connect.settings.likely_secrets import secret_warnings
from streamkeep.connect.workers.standalone import clean_up

T = TypeVar("T")

_POLL_S = 0.1


def with_control(invocation: Invocation, work: Callable[[ControlLog], Awaitable[T]]) -> T:
    async def opened(cluster: Cluster) -> T:
        async with open_control(cluster.client) as log:
            return await work(log)

    return ask(invocation, opened)


def name_of(target: str, pairs: Sequence[str] = ()) -> str:
    return load(target, pairs, is_checked=False).name if is_file(target) or pairs else target


def apply(invocation: Invocation, definition: Definition) -> None:
    async def work(log: ControlLog) -> None:
        old = log.state.entry(definition.name)
        new = await register(log, definition)
        _report_outcome(
            invocation, new, "created" if old is None else "unchanged" if new == old else "updated"
        )
        for warning in secret_warnings(definition):
            note(f"Warning: {escape_line(warning)}.")
        if new.wanted != "running":
            note(f"It stays {new.wanted} until: streamctl connect resume {definition.name}")
        await _is_served(log, new)

    with_control(invocation, work)


def set_wanted(invocation: Invocation, name: str, wanted: Wanted) -> None:
    async def work(log: ControlLog) -> None:
        entry = find_connector(log, name)
        if entry.wanted != wanted:
            entry = await change(log, entry, wanted)
        if wanted == "running":
            await _is_served(log, entry)
        else:
            await _with_timeout(invocation, name, _until_halted(log, entry))
        _report_outcome(invocation, entry, "resumed" if wanted == "running" else wanted)

    with_control(invocation, work)


def restart(invocation: Invocation, name: str) -> None:
    async def work(log: ControlLog) -> None:
        entry = find_connector(log, name)
        if entry.wanted in ("paused", "stopped"):
            raise CommandError(f"'{name}' is {entry.wanted}; start it with: streamctl connect resume {name}")
        _report_outcome(invocation, await change(log, entry, entry.wanted), "restarting")
        await _is_served(log, entry)

    with_control(invocation, work)


def recopy(invocation: Invocation, name: str, table: str, *, deletes_uncertain: bool, yes: bool) -> None:
    async def work(log: ControlLog) -> None:
        entry = find_connector(log, name)
        await log.write({subject_key("recopy", entry.id, topic): CopyRequest(deletes_uncertain)})
        entry = await change(log, entry, entry.wanted)  # A task reads the requests when it starts.
        _report_outcome(invocation, entry, "requested")
        note(
            "Every row is sent again. Readers that take records as events, such as a Streams application "
            "that sums a stream, count them twice."
        )
        if entry.wanted != "running":
            note(f"It is {entry.wanted}, and copies {table} when it runs again.")
        elif await _is_served(log, entry):
            note(f"To follow the copy of {table}: streamctl connect status {name} --watch")

    topic = with_control(invocation, lambda log: topic_of_table(log, find_connector(log, name), table))
    if deletes_uncertain:
        confirm_change(
            invocation,
            f"Delete rows of {table} that may be of removed partitions?",
            yes=yes,
            shows=partial(_facts, invocation, name),
        )
    with_control(invocation, work)


def dismiss_notices(invocation: Invocation, name: str, subjects: Sequence[str]) -> None:
    """Dismiss the given notices, or all of the connector's if none is given."""

    async def work(log: ControlLog) -> None:
        entry = find_connector(log, name)
        chosen = subjects or list(log.state.open_notices(entry.id))
        await dismiss(log, entry, chosen)
        _report_outcome(invocation, entry, "dismissed" if chosen else "unchanged")

    with_control(invocation, work)


def remove(
    invocation: Invocation, target: str, pairs: Sequence[str], wanted: Wanted, *, force: bool, yes: bool
) -> None:
    """Delete or reset a connector.

    The connector's clean-up code runs in this process only if the user supplied the connector's settings.
    Settings stored in the cluster are not used for that, because they could make this process run somebody
    else's code.
    """
    name, is_deletion = name_of(target, pairs), wanted == "deleting"
    definition = load(target, pairs) if (is_file(target) or pairs) and not force else None

    async def checked(log: ControlLog) -> Entry:
        entry = find_connector(log, name)
        if entry.runner and entry.has_delete_hook and definition is None and not force:
            raise CommandError(
                f"'{name}' was started by `run`, so its settings are not stored; give its file or the "
                "arguments of `run` instead of the name. Or use --force to skip external cleanup",
                ExitCode.USAGE,
            )
        return entry

    async def work(log: ControlLog) -> None:
        entry = await change(log, await checked(log), wanted)
        if entry.runner or force:
            await _with_timeout(invocation, name, clean_up(log, entry, definition))
        elif await _is_served(log, entry):
            await _with_timeout(invocation, name, _until_cleaned(log, entry))
        else:
            _report_outcome(invocation, entry, wanted)
            return
        await log.write({entry.key: log.state.entry(name)})
        _report_outcome(invocation, entry, "deleted" if is_deletion else "reset")

    with_control(invocation, checked)
    question = (
        f"Delete {name} and its offsets?" if is_deletion else f"Reset {name} to start from the beginning?"
    )
    confirm_change(invocation, question, yes=yes, shows=partial(_facts, invocation, name))
    with_control(invocation, work)


def _facts(invocation: Invocation, name: str) -> Facts:
    async def read(log: ControlLog) -> Facts:
        return {f"connector '{name}'": find_connector(log, name).id}

    return with_control(invocation, read)


async def _until_halted(log: ControlLog, entry: Entry) -> None:
    while any(each.pid for each in task_views(log, entry, await live_workers(log))):
        await log.client.clock.sleep(_POLL_S)
        await log.catch_up()


async def _until_cleaned(log: ControlLog, entry: Entry) -> None:
    while (current := log.state.entry(entry.definition.name)) and current.id == entry.id:
        for view in task_views(log, entry, await live_workers(log)):
            if view.status.state == "refused":
                raise CommandError(
                    f"cleaning up the external system failed: {view.status.error}; --force skips the cleanup"
                )
        await log.client.clock.sleep(_POLL_S)
        await log.catch_up()


async def _with_timeout(invocation: Invocation, name: str, work: Awaitable[None]) -> None:
    try:
        await asyncio.wait_for(work, invocation.timeout or STALL_TIMEOUT_S)
    except TimeoutError:
        raise TimeoutError(
            f"the change was saved but has not taken effect yet; see `streamctl connect status {name}`"
        ) from None


async def _is_served(log: ControlLog, entry: Entry) -> bool:
    """Return whether a worker or `connect run` process is alive to apply a change to this connector.

    If there is none, tell the user.
    """
    if reason := await why_unserved(log, entry):
        note(reason)
    return not reason


def _report_outcome(invocation: Invocation, entry: Entry, outcome: str) -> None:
    if invocation.is_data and outcome in ("reset", "resetting"):
        emit(invocation, [])  # `offsets` always writes a list of offsets.
    elif invocation.is_data:
        emit(invocation, {"name": entry.definition.name, "id": entry.id, "outcome": outcome})
    else:
        note(f"{entry.definition.name}: {outcome}.")
