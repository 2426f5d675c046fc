"""Runs the example applications as their guides say, and sends them requests."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPException
from itertools import count
from pathlib import Path
from threading import Event
from urllib.request import ProxyHandler, Request, build_opener

import psutil
from tenacity import Retrying, retry_if_result, stop_after_delay, wait_fixed

from tests.support.documents import ROOT, TIMEOUT_S, Typist, blocks
from tests.support.ports import reserve_port
from tests.support.processes.service import terminate_all


def until(condition):
    retrying = Retrying(
        retry=retry_if_result(lambda met: not met), stop=stop_after_delay(TIMEOUT_S), wait=wait_fixed(0.05)
    )
    return retrying(condition)


class Service:
    """The application of a guide that begins with a set-up, a server, some requests and their output.

    If `title` is given, they begin at the block with that title instead.
    """

    def __init__(self, guide, home, stack, title=None):
        shown = blocks(guide)
        first = [each.title for each in shown].index(title) if title else 0
        self._setup, self._server, self._requests, self._output = shown[first : first + 4]
        self._stack, self.home, self.port = stack, home, reserve_port()
        self.typist = Typist(home)
        (home / "examples").symlink_to(ROOT / "examples")
        stack.callback(self.typist.shell, ".venv/bin/streamctl dev stop")
        for line in self._setup.commands():
            self.typist.shell(line)

    def start(self, line):
        """Start a command, whose output goes to the file `log` of the process that is returned."""
        line = line.replace(".venv/bin/", f"{Path(sys.executable).parent}/").replace("8000", str(self.port))
        log = self.home / f"log-{len(list(self.home.glob('log-*')))}"
        with log.open("w") as output:
            options = {"stdout": output, "stderr": output, "start_new_session": True}
            process = subprocess.Popen(
                shlex.split(line), cwd=self.home, env=self.typist.environment(), **options
            )
        process.log = log
        self._stack.callback(_end, process)
        return process

    def serve(self, ready, workers=2):
        """Start the guide's server, and wait until each worker has logged a line that matches `ready`."""
        server = self.start(self._server.text.replace("--workers 2", f"--workers {workers}"))
        until(lambda: server.poll() is not None or len(re.findall(ready, server.log.read_text())) >= workers)
        return server

    def follow_guide(self):
        commands = [line.replace(":8000", f":{self.port}") for line in self._requests.commands()]
        printed = "".join(self.typist.shell(f"export no_proxy=127.0.0.1; {each}") for each in commands)
        assert printed == self._output.text

    def ask(self, method, path):
        """Return the answer in a list, which is empty if the request has failed."""
        request = Request(f"http://127.0.0.1:{self.port}{path}", method=method)
        with (
            suppress(OSError, HTTPException, ValueError),
            build_opener(ProxyHandler({})).open(request, timeout=TIMEOUT_S) as response,
        ):
            return [json.load(response)]
        return []

    @contextmanager
    def under_load(self, path_of):
        """Post to `path_of(number)` during the block, and yield the `Load`."""
        load, ended = Load(), Event()

        def post():
            for number in count(1):
                load.sent = number
                for answer in self.ask("POST", path_of(number)):
                    load.answers[number] = answer
                if ended.wait(0.02):
                    return

        with ThreadPoolExecutor(1) as thread:
            posting = thread.submit(post)
            try:
                yield load
            finally:
                ended.set()
                posting.result()


class Load:
    def __init__(self):
        self.sent, self.answers = 0, {}

    def go_on(self):
        """Wait until some more requests are answered."""
        wanted = len(self.answers) + 10
        until(lambda: len(self.answers) >= wanted)


@contextmanager
def service_of(guide, home, title=None):
    with ExitStack() as stack:
        yield Service(guide, home, stack, title)


def kill_a_worker(process, command=""):
    """Kill one child of a server, whose command line contains `command`."""
    children = psutil.Process(process.pid).children
    until(lambda: [each for each in children() if command in " ".join(each.cmdline())])[0].kill()


def stop_as_systemd(*processes):
    for each in processes:
        terminate_all(each.pid)
    for each in processes:
        assert each.wait(TIMEOUT_S) == 0, each.log.read_text()


def _end(process):
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
    print(process.log.read_text()[-3_000:])
