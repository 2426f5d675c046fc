"""Follows the README and the guides on a development cluster, as a newcomer would."""

import re
import signal
import socket
import sys
from contextlib import ExitStack
from pathlib import Path

from tests.support.documents import ROOT, RegistryTypist, blocks, blocks_in
from tests.support.ports import reserve_port
from tests.support.web_services import until
from tests.trials.gateway.programs import Program

START = ".venv/bin/streamctl dev --detach"
STOP = ".venv/bin/streamctl dev stop"
NEED_OTHER_PROGRAMS = {"use-cases", "gateway", "django", "connect-shop", "streams-postgres"}
"""Of these, only the commands that start the cluster and create topics are run. Other tests run the rest."""


def commands(page):
    return [line for block in blocks(page) if block.kind == "sh" for line in block.commands()]


def is_start(line):
    return line.endswith("--detach") and "--data-dir" not in line


INDEXED = re.findall(r"^- \[.*\]\((tutorial\.md|guides/.*)\)", (ROOT / "docs/README.md").read_text(), re.M)
PAGES = [
    page
    for page in ("README.md", *(f"docs/{each}" for each in INDEXED))
    if any(map(is_start, commands(page)))
]


class Newcomer(RegistryTypist):
    """Skips the start of a running cluster, as the guides say, and runs servers in another terminal."""

    def __init__(self, home):
        super().__init__(home)
        (home / "examples").symlink_to(ROOT / "examples")
        self.terminals = ExitStack()
        self._web_port = reserve_port()

    def environment(self):
        return super().environment() | {"STREAMKEEP_BOOTSTRAP": self.bootstrap, "no_proxy": "127.0.0.1"}

    def shell(self, line):
        line = re.sub(r"\b8000\b", str(self._web_port), line)
        if line.endswith("&") or line.startswith(".venv/bin/celery"):
            self._start(line.removesuffix("&"))
        elif line.endswith("python worker.py"):
            worker = self._start(line)
            until(lambda: worker.lines and "is a dead letter" in worker.errors)
            self.terminals.close()
        elif re.match(r"\.venv/bin/(uvicorn|gunicorn)", line):
            self.terminals.close()
            self._start(line)
            until(self._is_serving)
        elif line != START or not self.bootstrap:
            return super().shell(line)
        return ""

    def _start(self, line):
        words = line.replace(".venv/bin/", f"{Path(sys.executable).parent}/").split()
        program = Program(self._home, Path(words[-1]).name, *words, **self.environment())
        self.terminals.enter_context(program)
        self.terminals.callback(program.stop, signal.SIGTERM)
        return program

    def _is_serving(self):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self._web_port)) == 0


def runnable_blocks(page):
    if Path(page).stem not in NEED_OTHER_PROGRAMS:
        return blocks(page)
    # The last two use cases need only Python.
    text, _, in_python = (ROOT / page).read_text().partition("## Event sourcing")
    set_ups = [
        block._replace(text=line)
        for block in blocks_in(text)
        if block.kind == "sh"
        for line in block.commands()
        if is_start(line) or "topic create" in line
    ]
    return set_ups + blocks_in(in_python)
