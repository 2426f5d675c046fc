"""The main program of the child process that runs one connector task. `process.py` is the worker's side. The
process gets the connector's name as a command-line argument only so that the name shows in `ps`.

A separate thread talks to the worker, so that the task can report its status and be stopped even if the
connector blocks the event loop.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Callable

import msgspec

from streamkeep.connect.tasks.runtime import STOP_S, Runtime, stop_tasks
from streamkeep.connect.tasks.task import Task
from streamkeep.connect.workers.process import PING, STOP, Launch, Reply
from streamkeep_common.log_text import log_to_stderr
from streamkeep_common.seams.real.child_process import ParentChannel
from streamkeep_common.tasks import start_task

_logger = logging.getLogger(__name__)

_LOG_FORMAT = "%(asctime)s %(levelname)s %(message)s"
_ORPHAN_STOP_S = 1.0


class Child:
    def __init__(self, worker: ParentChannel, launch: Launch) -> None:
        self._worker = worker
        self._launch = launch
        self.is_orphaned = False

    async def run(self) -> None:
        loop, stopping = asyncio.get_running_loop(), asyncio.Event()
        loop.add_signal_handler(signal.SIGTERM, stopping.set)
        async with self._launch.connection.client() as client:
            task = Task(Runtime(client, self._launch.job))
            running = start_task(task.run())

            def reply() -> Reply:
                is_done = running.done() and not stopping.is_set()
                return Reply(task.statuses(), is_done)

            arguments = reply, lambda: loop.call_soon_threadsafe(stopping.set)
            threading.Thread(target=self._serve, args=arguments, daemon=True).start()
            await stopping.wait()
            await stop_tasks(running)

    def _serve(self, reply: Callable[[], Reply], stop: Callable[[], object]) -> None:
        command: bytes | None = PING
        while command == PING:
            self._worker.send(msgspec.json.encode(reply()))
            command = self._worker.receive() if self._worker.poll(self._launch.lease_s) else None
        self.is_orphaned = command != STOP
        if self.is_orphaned:
            _logger.warning(
                "%s: stopping because its worker has exited or is not responding",
                self._launch.job.definition.name,
            )
        stop()
        time.sleep(_ORPHAN_STOP_S if self.is_orphaned else STOP_S)
        _kill_own_group()


def _kill_own_group() -> None:
    """Kill this process and its process group, including any process that the connector left behind."""
    os.killpg(os.getpid(), signal.SIGKILL)


def prepare_process(log_level: int) -> None:
    """Configure logging and the garbage collector for a process that runs tasks."""
    log_to_stderr(log_level, _LOG_FORMAT)
    # Records are numerous and have no cycles. At the default threshold, the GC would scan each batch
    # repeatedly.
    gc.freeze()
    gc.set_threshold(50_000)


def main() -> None:
    worker = ParentChannel()
    if (message := worker.receive()) is None:
        return
    launch = msgspec.json.decode(message, type=Launch)
    sys.path[:], sys.stdout = launch.import_path, sys.stderr
    prepare_process(launch.log_level)
    child = Child(worker, launch)
    asyncio.run(child.run())
    if child.is_orphaned:
        _kill_own_group()
    os._exit(0)  # Do not wait for the connector's threads. The worker kills its subprocesses.


if __name__ == "__main__":
    main()
