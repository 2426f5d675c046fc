"""logrotate, loguru and Python's handlers rotate a log, whose lines the files source must deliver once.

Each is tried with the folder and with the file as `path`: first between runs, where the order must hold too,
and then beside a running source. Lines may be missing only from a format that the source cannot read, and
only if it has named the file.

SEED repeats the choices, ROTATORS selects some by a part of their names, and CHECKOUT tests another checkout.
"""

import asyncio
import json
import logging
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from io import StringIO
from pathlib import Path
from typing import NamedTuple

from streamkeep.connect import testing
from streamkeep.testing import Cluster
from tests.ecosystem.trial.older_clients import install_python, python_of

STEPS = 5
TIMEOUT_S = 30
LOGROTATE = shutil.which("logrotate") or shutil.which("/usr/sbin/logrotate")


class Rotator(NamedTuple):
    library: str
    options: dict
    directives: tuple[str, ...] = ()
    is_readable: bool = True


def logrotate(*directives):
    return Rotator("WatchedFileHandler", {}, ("rotate 999", "missingok", *directives))


BY_SIZE = {"maxBytes": 60, "backupCount": 999}
ROTATORS = {
    "logrotate": logrotate("create"),
    "logrotate-compress": logrotate("create", "compress"),
    "logrotate-copytruncate": logrotate("copytruncate"),
    "logrotate-extension": logrotate("create", "extension .jsonl", "compress", "delaycompress"),
    "logrotate-extension-copy": logrotate("copytruncate", "extension .jsonl"),
    "logrotate-extension-gzip": logrotate("copytruncate", "extension .jsonl", "compress"),
    "loguru": Rotator("loguru", {"rotation": 60}),
    "loguru-gz": Rotator("loguru", {"rotation": 60, "compression": "gz"}),
    "loguru-zip": Rotator("loguru", {"rotation": 60, "compression": "zip"}, is_readable=False),
    "python-size": Rotator("RotatingFileHandler", BY_SIZE),
    "python-namer": Rotator("RotatingFileHandler", BY_SIZE | {"name": "_{}.jsonl"}),
    "python-time": Rotator("TimedRotatingFileHandler", {"when": "S"}),
}


class Application:
    """Logs consecutive numbers to `folder`/logs/app.jsonl."""

    def __init__(self, folder, rotator, rng):
        self.path, self.count = folder / "logs" / "app.jsonl", 0
        self._folder, self._rotator, self._rng = folder, rotator, rng
        self.path.parent.mkdir(mode=0o755)
        (folder / "config").write_text("\n".join([f'"{self.path}" {{', *rotator.directives, "}\n"]))
        (folder / "config").chmod(0o644)
        writer = Path(__file__).with_name("log_writer.py")
        command = [python_of("loguru"), writer, self.path, rotator.library, json.dumps(rotator.options)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def log(self):
        print(json.dumps({"n": self.count}), file=self.process.stdin, flush=True)
        assert self.process.stdout.readline(), "the application has exited"
        self.count += 1

    def work(self):
        for _ in range(self._rng.randint(1, 15)):
            time.sleep(0.02)  # Files that are written in one tick of the kernel's clock have no order.
            self.log()
            if self._rotator.directives and self._rng.random() < 0.2:
                subprocess.run(
                    [LOGROTATE, "--force", "--state", "state", "config"], cwd=self._folder, check=True
                )


async def follow(cluster, application, path):
    topic = await cluster.topic(partitions=1)
    config = {"path": str(path), "topic": topic, "settle_seconds": 1}
    definition = {"name": topic, "connector": "files", "poll_interval_s": 0.02, "config": config}

    async def numbers():
        return [json.loads(each.value)["n"] for each in await cluster.records(topic)]

    for step in [application.log, *[application.work] * STEPS]:
        step()
        await testing.run_once(cluster.bootstrap, definition)
        if (found := await numbers()) != list(range(application.count)):
            return found
    async with testing.running(cluster.bootstrap, definition):
        for _ in range(STEPS):
            await asyncio.to_thread(application.work)
        with suppress(TimeoutError):
            async with asyncio.timeout(TIMEOUT_S):
                while len(await numbers()) < application.count:
                    await asyncio.sleep(0.2)
    await testing.run_once(cluster.bootstrap, definition)
    return sorted(await numbers())


def attempt(cluster, name, selection, seed):
    logging.basicConfig(stream=(said := StringIO()), force=True)
    with tempfile.TemporaryDirectory(prefix="streamkeep-rotations-") as folder:
        application = Application(Path(folder), ROTATORS[name], random.Random(f"{seed}/{name}/{selection}"))
        path = application.path if selection == "file" else application.path.parent
        with application.process:
            found = asyncio.run(follow(cluster, application, path))
        files = len(list(application.path.parent.iterdir()))
    if found == list(range(application.count)):
        return f"passed: {application.count} lines in {files} files"
    if not ROTATORS[name].is_readable and found == sorted(set(found)) and "'app.jsonl'" in said.getvalue():
        return "passed: the source named the file whose lines are missing"
    return f"FAILED: {application.count} lines arrived as {found}\n{said.getvalue()}"


def main():
    if checkout := os.environ.pop("CHECKOUT", ""):
        return subprocess.call([Path(checkout, ".venv/bin/python"), "-m", __spec__.name])
    if not LOGROTATE:
        return "the trial needs logrotate"
    if not (names := [each for each in ROTATORS if os.environ.get("ROTATORS", "") in each]):
        return f"ROTATORS must be a part of one of {', '.join(ROTATORS)}"
    install_python("loguru", "loguru==0.7.3")
    seed, verdicts = os.environ.get("SEED") or "1", []
    with Cluster() as cluster:
        for name in names:
            for selection in ("folder", "file"):
                verdicts.append(attempt(cluster.aio, name, selection, seed))
                print(f"{name:<26}{selection:<8}{verdicts[-1]}", flush=True)
    return 0 if all(each.startswith("passed") for each in verdicts) else f"failed with SEED={seed}"


if __name__ == "__main__":
    sys.exit(main())
