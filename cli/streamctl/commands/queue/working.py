"""Implements `streamctl queue work`, which runs an external command for each job of a work queue."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import signal
from base64 import b64encode
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from typing import Literal

from streamctl.errors import CommandError, ExitCode
from streamctl.ui.output import note
from streamkeep import Job, QueueConsumer, Reject, Retry
from streamkeep.errors import StoppedError
from streamkeep.queues import notices
from streamkeep.queues.processes.parent import SIGNAL_LAG_S
from streamkeep.queues.results import describe_exit
from streamkeep_common.client_log import get_logger
from streamkeep_common.limits import KIB
from streamkeep_common.platforms import require_unix
from streamkeep_common.seams.real.reaper import Reaper, kill_group
from streamkeep_common.tasks import start_task

MAX_VARIABLE_BYTES = 64 * KIB
"""Linux cannot start a command with an environment variable of twice this size."""

_logger = get_logger("streamkeep.queues.work")


async def work(
    consumer: QueueConsumer[bytes, bytes],
    command: Sequence[str],
    concurrency: int,
    *,
    reject_code: int | None,
    until: Literal["empty", "idle"] | None,
) -> None:
    """Run the command for each job of the queue, until this coroutine is cancelled, and then return.

    After cancellation, the running commands finish, unless a second signal ends this process. With `until`,
    it then raises CommandError, because jobs may be left.
    """
    require_unix("`queue work`")
    with closing(Reaper()) as reaper, _showing_the_start():
        handler = _Command(consumer, command, reject_code, reaper)
        async with consumer:
            running = start_task(consumer.run(handler.run, concurrency=concurrency, until=until))
            with suppress(asyncio.CancelledError):
                await asyncio.shield(running)
            handler.is_stopping = not running.done()
            for number in (signal.SIGINT, signal.SIGTERM):  # The reaper then kills the commands.
                signal.signal(number, signal.SIG_DFL)
            consumer.stop()
            with suppress(StoppedError):
                await running
    if handler.failure is not None:
        raise CommandError(f"cannot start {command[0]}: {handler.failure.strerror}")
    if until and handler.is_stopping:
        raise CommandError(f"stopped by a signal before the queue was {until}", ExitCode.INTERRUPTED)


class _Progress(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        if record.levelno == logging.INFO:  # Warnings are shown for every command.
            note(record.getMessage())


@contextmanager
def _showing_the_start() -> Iterator[None]:
    """Show what the worker logs when it joins its queue, unless all logging is shown already."""
    logger, handler = logging.getLogger(notices.__name__), _Progress()
    if not logger.isEnabledFor(logging.INFO):
        logger.setLevel(logging.INFO)
        logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(logging.NOTSET)


class _Command:
    """Runs the command with a job's value on stdin, in a session of its own, where Ctrl-C cannot reach it."""

    def __init__(
        self,
        consumer: QueueConsumer[bytes, bytes],
        command: Sequence[str],
        reject_code: int | None,
        reaper: Reaper,
    ) -> None:
        self.failure: OSError | None = None
        """Why the command could not be started, which is not the job's fault."""
        self.is_stopping = False
        self._consumer = consumer
        self._command = command
        self._reject_code = reject_code
        self._reaper = reaper

    async def run(self, job: Job[bytes, bytes]) -> None:
        try:
            process = await asyncio.create_subprocess_exec(
                *self._command, stdin=asyncio.subprocess.PIPE, env=_environment(job), start_new_session=True
            )
        except OSError as error:
            self.failure = error
            self._consumer.stop()
            await job.release()
            return
        self._reaper.add(process.pid)
        try:
            await process.communicate(job.value or b"")
        finally:
            if process.returncode is None:
                kill_group(process.pid)
                await process.wait()
            self._reaper.discard(process.pid)
        if process.returncode in (-signal.SIGTERM, 128 + signal.SIGTERM):
            await asyncio.sleep(SIGNAL_LAG_S)
            if self.is_stopping:  # A service manager has signalled every process, so the job has not failed.
                await job.release()
                return
        if code := process.returncode:
            ending = f"the command {describe_exit(code)}"
            _logger.warning("%s for offset %d of %s-%d", ending, job.offset, job.topic, job.partition)
            raise Reject(ending) if code == self._reject_code else Retry(ending)


def _environment(job: Job[bytes, bytes]) -> dict[str, str]:
    """Return the command's environment. A variable that cannot hold its value is left unset."""
    headers = [(name, value.decode(errors="replace")) for name, value in job.headers]
    variables = {
        "JOB_ID": job.id,
        "JOB_TOPIC": job.topic,
        "JOB_PARTITION": str(job.partition),
        "JOB_OFFSET": str(job.offset),
        "JOB_DELIVERY_COUNT": str(job.delivery_count),
        "JOB_KEY": None if job.key is None else os.fsdecode(job.key),
        "JOB_KEY_BASE64": None if job.key is None else b64encode(job.key).decode(),
        "JOB_HEADERS": json.dumps(headers),
    }
    inherited = {name: text for name, text in os.environ.items() if name not in variables}
    return inherited | {name: text for name, text in variables.items() if text is not None and _fits(text)}


def _fits(text: str) -> bool:
    return "\0" not in text and len(os.fsencode(text)) <= MAX_VARIABLE_BYTES
