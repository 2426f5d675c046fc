"""Follows the sections of the page, on the ports that it prints."""

import json
import os
import re
import signal
import socket
import sys
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

from streamkeep.blocking import Admin, Consumer
from tests.support.documents import ROOT, Typist, blocks_in
from tests.support.ports import HOST
from tests.support.waiting import DEADLINE_S
from tests.trials.gateway.programs import Program

_INTERRUPTED = 130
_PAGE = (ROOT / "docs/guides/use-cases.md").read_text()
_INTRODUCTION, *_SECTIONS = _PAGE.split("\n## ")
SECTIONS = {each.partition("\n")[0].lower().replace(" ", "-"): blocks_in(each) for each in _SECTIONS}


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def busy_ports():
    """Return the ports of the page and of its Debezium recipe on which another program listens."""
    text = _PAGE + (ROOT / "docs/guides/connect-mysql.md").read_text()
    ports = set(map(int, re.findall(r"(?:localhost:|--port )(\d+)", text)))
    return sorted(port for port in ports if not _can_listen(port))


def _can_listen(port):
    try:
        socket.create_server((HOST, port)).close()
    except OSError:
        return False
    return True


class Reader(Typist):
    """`changes` maps printed texts to their replacements.

    `variables` are added to the environment of the section's commands.
    """

    def __init__(self, home):
        super().__init__(home)
        self.bootstrap = "localhost:7101"
        self.home, self.changes, self.variables = home, {}, {}
        (home / "examples").symlink_to(ROOT / "examples")

    @contextmanager
    def cluster(self):
        (start,) = blocks_in(_INTRODUCTION)[0].commands()
        try:
            self.type(start)
            yield self
        finally:
            self.type("streamctl dev stop")

    @contextmanager
    def section(self, name):
        """Afterwards, stop the section's programs, and start the broker that it killed."""
        self._name, self._programs, self._killed = name, {}, None
        try:
            with ExitStack() as self._running:
                yield
            assert self._killed, "the section has killed no broker"
        finally:
            self.changes, self.variables = {}, {}
            if self._killed:
                self.type(f"streamctl dev start-process broker {self._killed}")

    def environment(self):
        path = os.pathsep.join(
            map(str, (Path(sys.executable).parent, ROOT / ".servers/bin", os.environ["PATH"]))
        )
        return super().environment() | {"PATH": path} | self.variables

    def changed(self, text):
        for printed, replacement in self.changes.items():
            text = text.replace(printed, replacement)
        return text

    def printed(self, title):
        """Return the text of the section's block with that title."""
        (text,) = (each.text for each in SECTIONS[self._name] if each.title == title)
        return self.changed(text)

    def follow_section(self):
        """Save the section's files, run its untitled commands, and compare the output that it shows."""
        for block in SECTIONS[self._name]:
            if "." in block.title:
                (self.home / block.title).write_text(self.changed(block.text))
        output = ""
        for block in SECTIONS[self._name]:
            if block.kind == "sh" and not block.title:
                output = "".join(map(self.type, block.commands()))
            elif block.kind == "text" and not block.title:
                assert output == block.text, f"the page says:\n{block.text}but it printed:\n{output}"

    def type(self, line):
        """Return what a command prints. One that ends with `&` runs until the section ends."""
        line = self.changed(line).replace(".venv/bin/", "").strip()
        if not line.endswith("&"):
            return self.run(["bash", "-eo", "pipefail", "-c", line])
        name = f"{self._name}-{len(self._programs)}-{Path(line.split()[0]).name}"
        program = Program(self.home, name, "bash", "-c", f"exec {line[:-1]}", **self.environment())
        self._programs[line[:-1]] = self._running.enter_context(program)
        self._running.callback(program.stop, signal.SIGTERM)  # So that it ends its child processes.
        return ""

    def program(self, words):
        """Return the running program whose command has these words."""
        return self._programs[self._command_with(words)]

    def stop(self, words):
        program = self._programs.pop(self._command_with(words))
        assert program.stop(signal.SIGTERM) in (0, _INTERRUPTED), program.errors

    def close_windows(self):
        """Run the section's application to the end of its input, instead of waiting for time to pass."""
        command = self._command_with("streams run")
        self.stop(command)
        self.type(f"{command} --until end --finish")

    def _command_with(self, words):
        (command,) = (each for each in self._programs if words in each)
        return command

    def values(self, topic):
        """Return the JSON values of a topic's committed records."""
        with Consumer(self.bootstrap) as consumer:
            consumer.assign(partitions := consumer.partitions_for(topic))
            return [
                json.loads(each.value) for each in consumer.records(until=consumer.end_offsets(partitions))
            ]

    def wait_for_listener(self, name, port):
        self.expect(f"{name} listens", lambda: is_listening(port))

    def kill_leader(self, topic):
        """Kill the broker that leads the topic's first partition. It stays down for the whole section."""
        with Admin(self.bootstrap) as admin:
            self._killed = admin.describe_topic(topic).partitions[0].leader
        self.type(f"streamctl dev kill-process broker {self._killed}")
        print(f"  killed broker {self._killed}, a leader of {topic}", flush=True)

    def expect(self, what, read, expected=True):
        """Wait until `read()` returns what is expected. The section's programs must run meanwhile."""
        deadline_s = time.perf_counter() + DEADLINE_S
        while (found := read()) != expected:
            for each in self._programs.values():
                assert each.process.poll() is None, f"{each.name} has exited: {each.errors[-2_000:]}"
            assert time.perf_counter() < deadline_s, (
                f"{what}: expected {expected!r:.2000}, found {found!r:.2000}"
            )
            time.sleep(0.5)
        print(f"  {what}", flush=True)
