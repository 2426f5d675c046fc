"""docs/guides/mirroring.md, as printed, on two clusters of real processes."""

import json
import re
import shlex
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from streamctl.errors import ExitCode
from streamctl.shapes import SHAPES
from tests.support.cli.conforming import faults
from tests.support.documents import TIMEOUT_S, Typist, blocks

pytestmark = pytest.mark.process

STREAMCTL = str(Path(sys.executable).parent / "streamctl")


class Reader:
    """Follows the guide with free ports, and runs the link in the background instead of a second terminal."""

    def __init__(self, home):
        self.typist, self.home, self.link = Typist(home, exports_bootstrap=False), home, None
        self._addresses = {}

    def type(self, line):
        """Run one command, and return what it prints."""
        words = shlex.split(line)[1:]
        if "--detach" in words:
            return self._start_cluster(line)
        if words[:2] == ["mirror", "run"]:
            self.stop_link()
            self.link = subprocess.Popen([STREAMCTL, *words], cwd=self.home, env=self.typist.environment())
            return ""
        if line.startswith("echo three") or words[:2] == ["dev", "stop"]:
            self.stop_link()
        if words[:2] == ["mirror", "status"]:
            return self._repeat_until_it_succeeds(words)
        if words[0] == "mirror":
            answer = json.loads(self.typist.run([STREAMCTL, *words, "--dry-run", "-o", "json"]))
            assert list(faults(answer, SHAPES[f"mirror {words[1]}"])) == []
        return self.typist.shell(re.sub(r"localhost:(\d+)", lambda port: self._addresses[port[1]], line))

    def stop_link(self):
        if self.link is not None:
            link, self.link = self.link, None
            link.send_signal(signal.SIGINT)
            assert link.wait(TIMEOUT_S) in (ExitCode.DONE, ExitCode.INTERRUPTED)

    def _start_cluster(self, line):
        port = re.search(r"--port-base (\d+)", line)
        words = shlex.split(line.replace(port[0], "--port-base 0") if port else f"{line} --port-base 0")[1:]
        address = json.loads(self.typist.run([STREAMCTL, *words, "-o", "json"]))[0]["address"]
        if port:
            self._addresses[port[1]] = address
        else:  # The restarted cluster has new free ports, where the guide's has its old ones.
            self.typist.run([STREAMCTL, "context", "add", "a", address, "--replace"])
        return ""

    def _repeat_until_it_succeeds(self, words):
        for _ in range(TIMEOUT_S):  # Each attempt starts a process, which paces the loop.
            with suppress(AssertionError):
                return self.typist.run([STREAMCTL, *words])
            assert self.link.poll() is None, "the link has ended"
        return self.typist.run([STREAMCTL, *words])


def test_the_guide_mirrors_fails_over_fails_back_and_switches_back(tmp_path):
    reader, printed = Reader(tmp_path), ""
    try:
        for block in blocks("docs/guides/mirroring.md"):
            if block.kind == "sh":
                printed = "".join(reader.type(line) for line in block.commands())
            elif block.kind == "toml":
                reader.typist.write(block)
            else:
                assert printed == block.text
    finally:
        if reader.link is not None:
            reader.link.kill()
            reader.link.wait()
        for cluster in ("a", "b"):
            stop = [STREAMCTL, "dev", "stop", "--data-dir", cluster]
            subprocess.run(
                stop, cwd=tmp_path, env=reader.typist.environment(), check=False, timeout=TIMEOUT_S
            )
