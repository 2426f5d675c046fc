"""Implements `streamctl connect check`, `run` and `worker`, which run connector code on this machine."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

from streamctl.commands.connect.control import with_control
from streamctl.connection import ask
from streamctl.contexts.security import security_of
from streamctl.contexts.target import find_target
from streamctl.errors import CommandError
from streamctl.escaping import escape_line
from streamctl.invocation import Invocation
from streamctl.ui import interrupts
from streamctl.ui.output import emit, note
from streamkeep.connect.control.log import ControlLog, open_control
from streamkeep.connect.control.state import Notice, Status
from streamkeep.connect.control.topics import topic_exists
from streamkeep.connect.policy import Policy
from streamkeep.connect.settings.definition import Definition
from streamkeep.connect.tasks.progress import error_text
from streamkeep.connect.workers.child import prepare_process
from streamkeep.connect.workers.connection import Connection
from streamkeep.connect.workers.standalone import Standalone, check_runtime
from streamkeep.connect.workers.worker import run_worker
from streamkeep_local.extras import install_command

T = TypeVar("T")


def check(invocation: Invocation, definition: Definition) -> None:
    async def work(log: ControlLog) -> None:
        runtime = check_runtime(log, definition)
        context = runtime.context()
        try:
            await runtime.factory().create(context).check()
        except Exception as error:
            raise CommandError(context.redact(error_text(error))) from None
        for topic in definition.topics:
            if not await topic_exists(log.client, topic):
                note(f"The topic '{topic}' does not exist yet.")

    with_control(invocation, work)
    if invocation.is_data:
        emit(invocation, {"name": definition.name, "ok": True})
    note(f"{definition.name} is ready to run.")


def run(invocation: Invocation, definition: Definition, *, once: bool, metrics_address: str = "") -> None:
    connection = _prepare(invocation)

    async def work() -> list[Status]:
        async with connection.client() as client, open_control(client) as log:
            standalone = Standalone(log, connection, definition, once=once)
            earlier = _notices(log, definition)
            try:
                await standalone.run()
            finally:
                for notice in _notices(log, definition):
                    if notice in earlier:  # This run has logged the others.
                        note(f"Notice: {escape_line(notice.text)}")
                _summarize(invocation, definition.name, standalone.statuses())
            return standalone.statuses()

    for status in interrupts.run(_with_metrics(work, connection, metrics_address)):
        if status.state == "refused":
            raise CommandError(status.traceback if invocation.debug else status.error)


def _notices(log: ControlLog, definition: Definition) -> list[Notice]:
    entry = log.state.entry(definition.name)
    return list(log.state.open_notices(entry.id).values()) if entry else []


def worker(
    invocation: Invocation, policy: Policy, session_timeout_s: float, metrics_address: str = ""
) -> None:
    connection = _prepare(invocation)
    work = partial(run_worker, connection, policy, session_timeout_s)
    interrupts.run(_with_metrics(work, connection, metrics_address))


async def _with_metrics(work: Callable[[], Awaitable[T]], connection: Connection, address: str) -> T:
    if not address:
        return await work()
    try:
        from streamctl.commands.connect.metrics import serve_during
    except ModuleNotFoundError as error:
        raise CommandError(
            f"--metrics-listen needs the 'server' extra: {install_command('server')}"
        ) from error
    return await serve_during(work, connection, address)


def _prepare(invocation: Invocation) -> Connection:
    ask(invocation, lambda cluster: cluster.admin.describe_cluster())  # Fail fast if there is no cluster.
    prepare_process(logging.WARNING)
    if not invocation.debug:
        logging.getLogger("streamkeep.connect").setLevel(logging.INFO)
    return Connection(find_target(invocation).bootstrap, security_of(invocation).options())


def _summarize(invocation: Invocation, name: str, statuses: list[Status]) -> None:
    totals = {key: sum(getattr(each, key) for each in statuses) for key in ("records", "bytes", "rejected")}
    if invocation.is_data:
        emit(invocation, {"name": name, **totals})
    elif statuses:
        records, size, rejected = totals.values()
        note(f"{name}: {records:,} record{'s' * (records != 1)}, {size:,} bytes, {rejected:,} rejected.")
