"""Streamkeep on the three machines, with TLS and ACLs, and an operator's view of it."""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from streamkeep import Admin, Client
from streamkeep_common.methods import GET_METADATA
from streamkeep_proto.v1.broker_pb2 import ONLINE, LogDirState
from streamkeep_proto.v1.coordinator_pb2 import GetMetadataRequest
from tests.support.waiting import eventually
from tests.trials.network.clients.sdk import admin_tls
from tests.trials.network.machines import (
    BROKER_PORT,
    COORDINATOR_PORT,
    KAFKA_PORT,
    NUMBERS,
    RECORD_PORT,
    addresses,
    host,
)

BOOTSTRAP = addresses(COORDINATOR_PORT)
PORTS = {"coordinator": COORDINATOR_PORT, "broker": BROKER_PORT}
METRICS_PORT_OFFSET = 8
SET_ASIDE = "set aside"

_SECURITY = """tls_certificate_file = "{folder}/machine-{number}.crt"
tls_key_file = "{folder}/machine-{number}.key"
tls_ca_file = "{folder}/ca.crt"
authentication = "certificate,scram"
broker_principals = "User:machine"
coordinator_principals = "User:machine"
authorizer = "acl"
super_users = "User:admin"
"""
_SETTINGS = """[coordinator]
data_dir = "{folder}/coordinator-{number}"
initial_members = "{members}"
{security}
[broker]
data_dirs = "{folder}/broker-{number}"
coordinators = "{coordinators}"
record_port = {record_port}
stop_catch_up_ms = "45s"
{security}
[broker.listeners.kafka]
protocol = "kafka"
listen = "{kafka}"
"""


class Streamkeep:
    """A coordinator and a broker on each machine."""

    CLIENTS = ("sdk", "librdkafka", "java")

    def __init__(self, machines):
        self._client = Client(BOOTSTRAP, tls=admin_tls(machines.folder))
        self.admin = Admin(self._client)
        self.processes = {}
        self._machines = machines
        self._streamctl = str(Path(sys.executable).with_name("streamctl"))

    async def start(self):
        for role in PORTS:
            for number in NUMBERS:
                self.start_server(role, number)
        await self.admin.wait_for_brokers(len(NUMBERS), timeout_ms=150_000)

    async def close(self):
        await self.admin.close()
        await self._client.close()

    def start_server(self, role, number):
        address, port = host(number), PORTS[role]
        command = [self._streamctl, role, "run", "--config", str(self._write_settings(number))]
        command += ["--id", str(number), "--listen", f"{address}:{port}"]
        command += ["--metrics-listen", f"{address}:{port + METRICS_PORT_OFFSET}"]
        self.processes[role, number] = self._machines.start(number, f"{role}-{number}", command)

    def kill(self, role, number):
        process = self.processes.pop((role, number))
        process.kill()
        process.wait()

    @contextmanager
    def without_coordinators(self, numbers):
        for number in numbers:
            self.kill("coordinator", number)
        yield
        for number in numbers:
            self.start_server("coordinator", number)

    async def restart(self, role, number):
        process = self.processes[role, number]
        process.terminate()
        assert await asyncio.to_thread(process.wait, 60) == 0, f"{role} {number} did not stop cleanly"
        self.start_server(role, number)

    async def active(self):
        """Return the machine of the active coordinator."""
        return (await self.admin.describe_quorum()).active_id

    async def verdicts(self):
        """Return what the cluster has concluded about each broker that it does not rely on."""
        brokers = (await self.admin.describe_cluster()).brokers
        found = {each.broker_id: SET_ASIDE for each in brokers if each.HasField("set_aside")}
        found |= {each.broker_id: "fenced" for each in brokers if each.fenced}
        if unmarked := [number for number in NUMBERS if number not in found]:
            for number, dirs in (await self.admin.describe_all_log_dirs(unmarked)).items():
                if isinstance(dirs, list) and dirs[0].state != ONLINE:
                    found[number] = LogDirState.Name(dirs[0].state).lower()
        return found

    async def take_back(self):
        await self.admin.alter_set_aside(take_back=NUMBERS)

    async def health(self):
        """Return what `streamctl cluster health` says about servers and disks."""
        done = await self.streamctl("cluster", "health", "--output", "json")
        if not done.stdout:
            return [done.stderr.strip()]
        report = json.loads(done.stdout)
        return [
            f"{each['kind']} {each['name']}: {each['problem']}"
            for each in (*report["problems"], *report["notices"])
            if each["kind"] in ("quorum", "coordinator", "broker", "log-dir", "link", "disk")
        ]

    async def settle(self):
        """Wait until all coordinators are back, all replicas are in sync, and the preferred ones lead."""

        async def check():
            ask = self._client.coordinators.ask_one
            for address in BOOTSTRAP.split(","):
                answer = await ask(address, GET_METADATA, GetMetadataRequest(), timeout_s=5)
                assert not answer.stale, f"the coordinator at {address} has not rejoined"
            await self.admin.elect_leaders()
            for topic in await self.admin.describe_topics():
                for each in topic.partitions:
                    is_settled = len(each.isr) == len(NUMBERS) and each.leader == each.replicas[0]
                    assert is_settled, f"{topic.name}:{each.partition} has not recovered: {each}"

        await eventually(check)

    async def streamctl(self, *arguments):
        folder = self._machines.folder
        options = ["--bootstrap", BOOTSTRAP, "--ca-file", f"{folder}/ca.crt"]
        options += ["--certificate-file", f"{folder}/admin.crt", "--key-file", f"{folder}/admin.key"]
        process = await asyncio.create_subprocess_exec(
            *self._machines.as_operator(),
            self._streamctl,
            *arguments,
            *options,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env={"HOME": str(folder), "PATH": os.environ["PATH"]},
        )
        stdout, stderr = await process.communicate()
        return subprocess.CompletedProcess(arguments, process.returncode, stdout.decode(), stderr.decode())

    def _write_settings(self, number):
        folder = self._machines.folder
        text = _SETTINGS.format(
            folder=folder,
            number=number,
            members=",".join(f"{each}@{host(each)}:{COORDINATOR_PORT}" for each in NUMBERS),
            coordinators=BOOTSTRAP,
            record_port=RECORD_PORT,
            kafka=f"{host(number)}:{KAFKA_PORT}",
            security=_SECURITY.format(folder=folder, number=number),
        )
        path = folder / f"machine-{number}.toml"
        path.write_text(text)
        return path
