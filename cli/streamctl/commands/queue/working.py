"""Implements `streamctl queue work`, which runs an external command for each job of a work queue."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from streamkeep import Job, QueueConsumer, Retry
from streamkeep_common.client_log import get_logger
from streamkeep_common.tasks import start_task

_logger = get_logger("streamkeep.queues.work")


async def work(consumer: QueueConsumer[bytes, bytes], command: Sequence[str], concurrency: int) -> None:
    """Run the command for each job of the queue, until this coroutine is cancelled.

    After cancellation, commands that are still running may finish within the consumer's close timeout.
    """
    async with consumer:
        running = start_task(consumer.run(partial(_run_command, command), concurrency=concurrency))
        try:
            await asyncio.shield(running)
        finally:
            consumer.stop()
            await running


async def _run_command(command: Sequence[str], job: Job[bytes, bytes]) -> None:
    """Run the command with the job's value on stdin. Raises Retry unless it exits with 0.

    The command runs in a new process session, so that Ctrl-C in the terminal does not kill it.
    """
    process = await asyncio.create_subprocess_exec(
        *command, stdin=asyncio.subprocess.PIPE, env=_environment(job), start_new_session=True
    )
    try:
        await process.communicate(job.value or b"")
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
    if code := process.returncode:
        ending = f"exited with code {code}" if code > 0 else f"was killed by signal {-code}"
        _logger.warning("the command %s for offset %d of %s-%d", ending, job.offset, job.topic, job.partition)
        raise Retry(f"the command {ending}")


def _environment(job: Job[bytes, bytes]) -> dict[str, str]:
    return {
        **os.environ,
        "JOB_TOPIC": job.topic,
        "JOB_PARTITION": str(job.partition),
        "JOB_OFFSET": str(job.offset),
        "JOB_DELIVERY_COUNT": str(job.delivery_count),
    }
