"""Follows docs/guides/gateway.md and the recipes for its clients, changing only their ports."""

import json
import re
import signal
from contextlib import contextmanager
from itertools import pairwise

from tests.support.documents import Block, Typist, blocks
from tests.trials.gateway.programs import Program, wait_for
from tests.trials.gateway.tools import EXAMPLES, NODE_MODULES, PATH, changed

_SETUP, *_STEPS = blocks("docs/guides/gateway.md")
_COPIED = Block("js", "gateway.js", (EXAMPLES / "node" / "gateway.js").read_text())
BLOCKS = [_SETUP, _COPIED, *blocks("docs/reference/gateway-clients.md"), *_STEPS]
ENDLESS = "# until Ctrl-C"


def printed(title, changes=None):
    """Return the guide's block with that title. Each text that is to be changed must occur in it."""
    (text,) = [each.text for each in BLOCKS if each.title == title]
    return changed(text, changes or {})


@contextmanager
def followed(home, origin="localhost:3000"):
    """Save the guide's files, run its commands and compare their output. Its cluster runs in the block."""
    reader = _Reader(home, origin)
    try:
        for block, following in pairwise(BLOCKS):
            if "." in block.title:
                (home / block.title).write_text(reader.moved(block.text))
            elif block.kind == "sh" and not block.title:
                reader.type(block.text, following.text if following.kind == "text" else "...")
        yield reader
    finally:
        reader.shell(".venv/bin/streamctl dev stop")


class _Reader(Typist):
    def __init__(self, home, origin):
        super().__init__(home)
        (home / "node_modules").symlink_to(NODE_MODULES)
        self._addresses = {"localhost:3000": origin}

    def environment(self):
        return super().environment() | {"PATH": PATH}

    def moved(self, text):
        return re.sub(r"localhost:\d+", lambda found: self._addresses[found[0]], text)

    def type(self, commands, expected):
        """In `expected`, three dots stand for any text, and white space does not count."""
        lines = commands.replace("\\\n", "").splitlines()
        output = "".join(self._output(self.moved(line), expected.count("\n")) for line in lines)
        pattern = ".*".join(map(re.escape, "".join(expected.split()).split("...")))
        assert re.fullmatch(pattern, "".join(output.split())), f"{commands}printed:\n{output}"

    def created_topic(self):
        command = self.moved(printed("create"))
        if "error" in (answer := self._ask(command)):
            answer = self._ask(command.replace(self.bootstrap, answer["error"]["active_address"]))
        return answer["outcomes"][0]

    def lags(self):
        """Return the lags of the group and of the queue, by filling in the guide's commands."""
        find, fetch, describe, list_offsets = self.moved(printed("lag")).replace("\\\n", "").splitlines()
        group_host, queue_host = (each["leader"]["address"] for each in self._ask(find)["hosts"])
        offset = self._ask(fetch, HOST=group_host)["groups"][0]["topics"][0]["partitions"][0]["offset"]
        (topic,) = (metadata := self._ask(describe))["topics"]
        addresses = {each["broker_id"]: each["address"] for each in metadata["brokers"]}
        leader = addresses[topic["partitions"][0]["leader"]]
        end = self._ask(list_offsets, LEADER=leader, TOPIC_ID=topic["topic_id"])["offsets"][0]["offset"]
        queue = self._ask(printed("queue"), HOST=queue_host)["queue"]
        return int(end) - int(offset), int(queue["partitions"][0]["lag"])

    def _ask(self, command, **placeholders):
        return json.loads(self.shell(changed(command, placeholders)))

    def _output(self, line, count):
        if line.endswith(ENDLESS):
            with Program(self._home, "endless", *line.removesuffix(ENDLESS).split()) as program:
                wait_for(lambda: len(program.lines) >= count, line, program)
                assert program.stop(signal.SIGINT) == 0, program.errors
            return "\n".join(program.lines)
        output = self.shell(line)
        if line.endswith("--detach"):
            status = json.loads(self.shell(".venv/bin/streamctl dev status -o json"))[0]
            self._addresses["localhost:7101"] = self.bootstrap
            for port, field in ((8082, "gateway_url"), (8083, "gateway_grpc")):
                self._addresses[f"localhost:{port}"] = f"localhost:{status[field].rpartition(':')[2]}"
        return output
