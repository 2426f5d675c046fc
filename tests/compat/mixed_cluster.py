"""Three coordinators and three brokers, each of which can be started on today's code or on a release's."""

import asyncio
import json
import os
import sys
from pathlib import Path

from streamkeep_common.tasks import cancel_and_wait
from tests.support.processes.server_process import ServerProcess
from tests.support.release import PACKAGES, unpack_packages

COMMITS = {
    "0.1.0": "ba5641d",
    "level-10": "fb04c7dc",
    "0.2.0": "7c3a2ed2",
    "0.4.0": "82b07804",
    "0.7.0": "ee14cf2c",
    "0.8.0": "917166e1",
}
PROGRAM = Path(__file__).with_name("cluster_program.py")


class Release:
    """The code of a release, from this repository's history."""

    def __init__(self, name, folder):
        root = unpack_packages(COMMITS[name], folder / f"release-{name}")
        self.variables = {"PYTHONPATH": os.pathsep.join(str(root / each) for each in PACKAGES)}

    async def run(self, *arguments, program=PROGRAM):
        """Run a step of a program, by default `cluster_program.py`, and return the JSON that it prints."""
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, program, *arguments),
            env=os.environ | self.variables,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        output, errors = await process.communicate()
        assert process.returncode == 0, errors.decode()
        return json.loads(output)


class MixedCluster:
    """`stored_addresses` are the coordinators' in data that is already in `folder`.

    Those ports may be taken by now, so today's coordinators reach each other through routes.
    """

    def __init__(self, folder, *, stored_addresses=(), coordinator_flags=None):
        self.folder = folder
        self._starting = {}
        routes = folder / "routes.json"
        program = ["-m", "streamkeep_coordinator"]
        if stored_addresses:
            program = ["-m", "tests.support.processes.server_with_faults", "coordinator", str(routes)]
        self.coordinators = [
            self._server(program, "coordinator", number, "data-dir", coordinator_flags or {})
            for number in (1, 2, 3)
        ]
        addresses = [each.address for each in self.coordinators]
        routes.write_text(json.dumps(dict(zip(stored_addresses, addresses, strict=False))))
        for each in self.coordinators:
            each.flags["initial-members"] = ",".join(f"{n}@{at}" for n, at in enumerate(addresses, start=1))
        self.bootstrap = ",".join(addresses)
        self.brokers = [self._broker(number) for number in (1, 2, 3)]

    @property
    def servers(self):
        return [*self.coordinators, *self.brokers]

    def _broker(self, number):
        flags = {"coordinators": self.bootstrap}
        return self._server(["-m", "streamkeep_broker"], "broker", number, "data-dirs", flags)

    async def start(self, servers, release=None):
        """Start the servers, and wait until all are ready."""
        for server in servers:
            server.variables = release.variables if release else {}
        async with asyncio.TaskGroup() as group:
            for server in servers:
                group.create_task(server.start())

    def start_in_background(self, server):
        self._starting[server] = asyncio.create_task(self.start([server]))

    async def kill(self, servers):
        await cancel_and_wait(*(self._starting.pop(each, None) for each in servers))
        await asyncio.gather(*(each.kill() for each in servers if each.is_running()))

    def who_logged(self, words):
        return [
            each for each in self.servers if each.log_path.exists() and words in each.log_path.read_text()
        ]

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        await self.kill(self.servers)

    def _server(self, program, role, number, directory_flag, flags):
        name = f"{role}-{number}"
        own = {"id": str(number), directory_flag: str(self.folder / name)}
        is_test = "PYTEST_CURRENT_TEST" in os.environ
        return ServerProcess(program, name, self.folder, own | flags, is_forked=is_test)
