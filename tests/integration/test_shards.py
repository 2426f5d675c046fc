"""`streamctl broker run --shards N` on real processes."""

import asyncio
import json
import os
import signal
import socket
from asyncio.subprocess import PIPE

import psutil
import pytest

from streamkeep_broker.log.directories.shard_directories import shards_with_logs
from streamkeep_common.seams.real.disk import RealDisk
from tests.support.cli.program import STREAMCTL, Streamctl, kill, servers_under
from tests.support.ports import HOST, reserve_port
from tests.support.processes.cluster import Cluster
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.process


class Machine:
    """Runs broker 1 with its shards, beside a coordinator."""

    def __init__(self, folder, bootstrap):
        self.data, self._log = folder / "data", folder / "shards.log"
        self._streamctl = Streamctl(folder, bootstrap)
        self._flags = [
            "--id=1",
            f"--data-dirs={self.data}",
            f"--coordinators={bootstrap}",
            f"--listen={HOST}:0",
        ]
        self.process = None

    async def start(self, shards, *flags):
        with self._log.open("w") as log:
            command = [*STREAMCTL, "broker", "run", f"--shards={shards}", *self._flags, *flags]
            self.process = await asyncio.create_subprocess_exec(
                *command, stdout=PIPE, stderr=log, env=self._streamctl.environment, start_new_session=True
            )

    async def ready(self):
        line = await asyncio.wait_for(self.process.stdout.readline(), DEADLINE_S)
        assert line, self.log
        return json.loads(line)

    async def ended(self):
        await asyncio.wait_for(self.process.communicate(), DEADLINE_S)
        return self.process.returncode

    async def streamctl(self, *arguments, stdin=b""):
        return await asyncio.to_thread(self._streamctl.process, *arguments, stdin=stdin)

    def children(self):
        return {each.pid: each.cmdline() for each in psutil.Process(self.process.pid).children()}

    @property
    def log(self):
        return self._log.read_text()


@pytest.fixture
async def machine(tmp_path):
    async with Cluster(tmp_path, brokers=0) as cluster:
        machine = Machine(tmp_path, cluster.bootstrap)
        yield machine
        if machine.process.returncode is None:
            machine.process.terminate()
        await machine.ended()


def ports_ten_apart():
    reserved = set()
    while (port := reserve_port()) - 10 not in reserved:
        reserved.add(port)
    return port - 10, port


async def test_a_broker_keeps_its_records_when_it_gets_a_shard_and_loses_it_again(machine):
    await machine.start(1)
    await machine.ready()
    await machine.streamctl("topic", "create", "old", "--partitions", "1")
    await machine.streamctl("produce", "old", stdin=b"kept\n")
    machine.process.terminate()
    assert await machine.ended() == 0

    await machine.start(2)
    assert [(await machine.ready())["id"] for _ in range(2)] == [1, 1001]
    assert (await machine.streamctl("consume", "old", "-e")).out == b"kept\n"
    created = await machine.streamctl("topic", "create", "both", "--replication-factor", "2")
    assert "replicas share a machine in 6 partitions" in " ".join(created.err.split())
    health = await machine.streamctl("cluster", "health", "--wait")
    assert "replicas share a machine" in " ".join((health.out.decode() + health.err).split())
    await machine.streamctl("produce", "both", stdin=b"twice\n")

    before = machine.children()
    (crashed,) = (pid for pid, command in before.items() if "--id=1001" in command)
    kill(crashed)
    assert (await machine.ready())["id"] == 1001
    assert before.keys() - machine.children().keys() == {crashed}

    os.killpg(machine.process.pid, signal.SIGINT)  # as Ctrl-C does
    assert await machine.ended() == 0
    assert len(list(machine.data.rglob("clean-shutdown"))) == 2
    assert '"server": "broker 1001"' in machine.log and "ignoring" not in machine.log
    inventory = await machine.streamctl("broker", "inventory", str(machine.data), "-o", "json")
    assert [each["broker_id"] for each in inventory.json] == [1, 1001]

    await remove_the_second_shard(machine)
    assert (await machine.streamctl("consume", "both", "-e")).out == b"twice\n"


async def remove_the_second_shard(machine):
    """It must be drained first. The shards stop cleanly although their supervisor is killed."""
    await machine.start(1)
    assert await machine.ended() == 2
    assert "shards=2, run `streamctl broker drain 1001`" in machine.log

    await machine.start(2)
    for _ in range(2):
        await machine.ready()
    await machine.streamctl("topic", "alter", "both", "--replication-factor", "1")
    await machine.streamctl("broker", "drain", "1001")
    await until(lambda: not shards_with_logs(RealDisk(), machine.data))
    machine.process.kill()
    await until(lambda: not servers_under(machine.data))
    await machine.ended()
    assert len(list(machine.data.rglob("clean-shutdown"))) == 2

    await machine.start(1)
    await machine.ready()


async def test_all_shards_stop_if_one_cannot_start(machine):
    first, second = ports_ten_apart()
    with socket.create_server((HOST, second)):
        await machine.start(2, "--listeners.kafka.protocol=kafka", f"--listeners.kafka.listen={HOST}:{first}")

        assert await machine.process.stdout.read() == b""
        assert await machine.ended() == 1
    assert "broker 1001 exited with code 1 before it was ready" in machine.log
    assert not servers_under(machine.data)
