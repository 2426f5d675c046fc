"""One process that runs many connectors side by side, and can be killed while it does."""

import asyncio
import gc
import json
import logging
import subprocess
import sys

from streamkeep.connect import Unavailable
from streamkeep.connect.testing import run_once

AT_ONCE = 8
ATTEMPTS = 5
RUN_S = 90


class ConnectProcess:
    def __init__(self, bootstrap):
        self._command = [sys.executable, "-m", __name__, bootstrap]
        self._process = None
        self.kills = 0

    def run(self, definitions, *, kill_after=None):
        """Run each connector to the end of its input, and return the errors of those that stop, by name.

        The process gets SIGKILL when `kill_after` of them have ended, and its successor runs the others.
        """
        if self._process is None:
            self._process = subprocess.Popen(
                self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
            )
        print(json.dumps(definitions), file=self._process.stdin, flush=True)
        ended = dict(json.loads(self._process.stdout.readline()) for _ in definitions[:kill_after])
        if rest := [each for each in definitions if each["name"] not in ended]:
            self.kill()
            self.kills += 1
            ended |= self.run(rest)
        return {name: error for name, error in ended.items() if error}

    def kill(self):
        if self._process is not None:
            self._process.kill()
            self._process.communicate()
            self._process = None


async def _error_of(bootstrap, definition):
    """Try again after an error that may pass, as `streamctl connect run --once` does."""
    for attempt in range(1, ATTEMPTS + 1):
        try:
            await asyncio.wait_for(run_once(bootstrap, definition), RUN_S)
            return None
        except Exception as error:
            if attempt == ATTEMPTS or not isinstance(error, Unavailable):
                return f"{type(error).__name__}: {error}"
    return None


async def _run_all(bootstrap, definitions):
    turns = asyncio.Semaphore(AT_ONCE)

    async def run(definition):
        async with turns:
            error = await _error_of(bootstrap, definition)
        print(json.dumps([definition["name"], error]), flush=True)

    await asyncio.gather(*map(run, definitions))


if __name__ == "__main__":
    logging.disable()  # A warning excuses no wrong result.
    gc.set_threshold(50_000)
    for line in sys.stdin:
        asyncio.run(_run_all(sys.argv[1], json.loads(line)))
