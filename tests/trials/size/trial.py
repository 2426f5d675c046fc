"""What the parts share: clusters with a small writer, commands, and measured operations."""

import asyncio
import os
import sys
import time
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import asynccontextmanager

from streamkeep import Admin
from tests.support.source import ROOT
from tests.trials.size.data import Data
from tests.trials.size.report import row
from tests.trials.size.usage import Usage
from tests.trials.size.writer import Writer

SMALL = "small"
PATIENCE_S = 3_600
"""Ends an operation that hangs."""
DAY_MS = 86_400_000


class Trial:
    """One part at one scale. Commands and their output go to the file `transcript`."""

    def __init__(self, folder, scale):
        self.folder, self.scale = folder, scale
        self.usages = []
        self._silence_s = 0.0

    def data(self, topic, records, value_bytes, *, partitions=1, keys=0):
        """Scale a topic that is described at full size. Its records were written yesterday."""
        first_ms = time.time_ns() // 1_000_000 - DAY_MS
        records, keys = round(records * self.scale), round(keys * self.scale)
        return Data(topic, first_ms, records, value_bytes, partitions, keys)

    def bucket(self, name):
        (self.folder / name).mkdir()
        return (self.folder / name).as_uri()

    @asynccontextmanager
    async def serving(self, cluster):
        """Run the cluster under a small writer, of whose records none may fail or be lost. Yield an Admin."""
        async with cluster, Admin(cluster.bootstrap) as admin:
            await admin.wait_for_brokers(len(cluster.brokers))
            await admin.create_topic(SMALL, partitions=3)
            async with Writer(cluster.bootstrap, SMALL, burst=3, pause_s=1).running() as writer:
                yield admin
            await writer.check()
            assert not writer.errors, str(writer)
            print(f"  {writer}", flush=True)

    @asynccontextmanager
    async def operation(self, name, size, *, is_administrative=True):
        usage, self._silence_s = Usage(name, str(size), is_administrative), 0.0
        async with asyncio.timeout(PATIENCE_S), usage.measured():
            yield usage
        usage.silence_s = self._silence_s
        self.usages.append(usage)
        print(row(usage), flush=True)

    async def streamctl(self, cluster, *words):
        return await self.run(cluster, "streamctl", *words)

    async def run(self, cluster, module, *words):
        """Run a module, which must succeed, and return its standard output."""
        async with self._started(cluster, module, words) as process:
            output, (errors, silence_s) = await asyncio.gather(process.stdout.read(), self._listen(process))
            code = await process.wait()
        self._note(output.decode())
        self._silence_s = max(self._silence_s, silence_s)
        assert code == 0, f"{module} {words} exited with {code}:\n{output.decode()[-2_000:]}{errors[-2_000:]}"
        return output.decode()

    @asynccontextmanager
    async def service(self, cluster, *words):
        """Run `streamctl` during the block, and yield its process."""

        async def watch():
            errors, _ = await self._listen(process)
            assert is_stopping, f"streamctl {words} has exited:\n{errors[-2_000:]}"

        is_stopping = False
        async with self._started(cluster, "streamctl", words) as process, asyncio.TaskGroup() as tasks:
            tasks.create_task(watch())
            yield process
            is_stopping = True
            process.terminate()

    @asynccontextmanager
    async def _started(self, cluster, module, words):
        line = [module, *map(str, words)]
        self._note(f"$ {' '.join(line)}\n")
        environment = os.environ | {"HOME": str(self.folder), "STREAMKEEP_BOOTSTRAP": cluster.bootstrap}
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", *line, stdin=DEVNULL, stdout=PIPE, stderr=PIPE, cwd=ROOT, env=environment
        )
        try:
            yield process
            await process.wait()
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()

    async def _listen(self, process):
        """Return the process's standard error, and the longest pause in it."""
        lines, silence_s = [], 0.0
        while not process.stderr.at_eof():
            began_s = time.perf_counter()
            lines.append((await process.stderr.readline()).decode())
            silence_s = max(silence_s, time.perf_counter() - began_s)
            self._note(lines[-1])
        return "".join(lines), silence_s

    def _note(self, text):
        if text:
            with (self.folder / "transcript").open("a") as file:
                file.write(f"{time.strftime('%X')} {text}")


async def poll(condition):
    """Await `condition()` until it is true."""
    async with asyncio.timeout(PATIENCE_S):
        while not await condition():
            await asyncio.sleep(1)
