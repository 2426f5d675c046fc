"""Runs the client programs, collects what they report, and finally compares it with the logs."""

import asyncio
import ssl
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from streamkeep_broker.kafka.wire.groups import FIND_COORDINATOR, FindCoordinatorRequest
from tests.support.kafka.java import KAFKA
from tests.support.kafka.raw_client import RawClient
from tests.support.waiting import DEADLINE_S, eventually, until
from tests.trials.network.clients.librdkafka import admin_settings
from tests.trials.network.clients.protocol import item_of
from tests.trials.network.history import PARTITIONS, History, Lane, judge_logs, topics_of
from tests.trials.network.machines import CLIENTS, COORDINATOR_PORT, KAFKA_PORT, NUMBERS, addresses, host

GROUP, TRANSACTIONAL_ID = 0, 1
_LANES = PARTITIONS + len(NUMBERS) * (1 + 1 + 2 * PARTITIONS)
"""Writes, and for each broker a transactional id, a group's commits, and its reads of two topics."""
_QUEUE_LANES = len(NUMBERS) * PARTITIONS


class Load:
    """Every broker leads a partition of each topic, and hosts a group, a transactional id and a queue of each
    client. A fault on any machine therefore hits a leader, a follower and a host."""

    def __init__(self, machines, clients):
        self.history, self.clients = History(), clients
        self.topics = [topic for client in clients for topic in topics_of(client)]
        self._machines = machines
        self._settings = admin_settings(addresses(KAFKA_PORT), machines.folder)
        self._processes = {}

    async def create_topics(self):
        admin = AdminClient(self._settings)
        topics = [NewTopic(name, PARTITIONS, len(NUMBERS)) for name in self.topics]
        await asyncio.gather(*map(asyncio.wrap_future, admin.create_topics(topics).values()))

    async def start(self):
        for client in self.clients:
            command = await self._command(client)
            process = self._machines.start(CLIENTS, client, command, stdout=subprocess.PIPE)
            self._processes[client] = process
            lines = _Lines(client, self.history)
            await asyncio.get_running_loop().connect_read_pipe(lambda each=lines: each, process.stdout)
        await until(lambda: self._count_lanes() == self._expected_lanes(), DEADLINE_S)

    def pauses(self, start_s):
        """Return each lane's longest pause since then."""
        self._count_lanes()
        return self.history.pauses(start_s, time.perf_counter())

    async def verify(self):
        """Return the number of acknowledged records, and what is wrong with them."""
        acknowledged = self.history.acknowledged()
        with suppress(TimeoutError):
            await until(lambda: not self.history.unread(acknowledged), 60)
        received = self.history.received()
        logs = await asyncio.to_thread(self._read_logs)
        findings = [*self.history.unread(acknowledged), *judge_logs(logs, acknowledged, received)]
        return sum(map(len, acknowledged.values())), findings

    def _expected_lanes(self):
        return _LANES * len(self.clients) + _QUEUE_LANES * ("sdk" in self.clients)

    def _places(self):
        return [(topic, partition) for topic in self.topics for partition in range(PARTITIONS)]

    def _count_lanes(self):
        for client, process in self._processes.items():
            assert process.poll() is None, f"a client program has ended; see {self._machines.log(client)}"
        return len(self.history.times)

    async def _command(self, client):
        arguments = [
            addresses(COORDINATOR_PORT if client == "sdk" else KAFKA_PORT),
            str(self._machines.folder),
            await self._one_per_broker(GROUP, f"{client}-group"),
            await self._one_per_broker(TRANSACTIONAL_ID, f"{client}-id"),
            *([await self._one_per_broker(GROUP, "queue")] if client == "sdk" else []),
        ]
        if client == "java":
            return KAFKA.command(str(Path(__file__).parent / "clients" / "Java.java"), *arguments)
        return [sys.executable, "-m", f"tests.trials.network.clients.{client}", *arguments]

    async def _one_per_broker(self, key_type, prefix):
        """Return names that different brokers host, separated by commas."""
        folder = self._machines.folder
        tls = ssl.create_default_context(cafile=folder / "ca.crt")
        tls.load_cert_chain(folder / "admin.pem")
        keys = [f"{prefix}-{number}" for number in range(50)]
        request = FindCoordinatorRequest(key_type=key_type, coordinator_keys=keys)

        async def find():
            async with RawClient(f"{host(1)}:{KAFKA_PORT}", tls=tls) as client:
                hosts = (await client.call(FIND_COORDINATOR, request)).coordinators
            names = {each.node_id: each.key for each in hosts}
            return ",".join(names[number] for number in NUMBERS)

        return await eventually(find)

    def _read_logs(self):
        places = self._places()
        logs, ended = {f"{topic}:{partition}": [] for topic, partition in places}, set()
        with Consumer(self._settings | {"group.id": "judge", "enable.partition.eof": True}) as consumer:
            consumer.assign([TopicPartition(*each, OFFSET_BEGINNING) for each in places])
            while len(ended) < len(logs):
                message = consumer.poll(30)
                assert message is not None, f"cannot read {', '.join(logs.keys() - ended)} to the end"
                name = f"{message.topic()}:{message.partition()}"
                if not message.error():
                    logs[name].append(item_of(message.value()))
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    ended.add(name)
                else:
                    raise KafkaException(message.error())
        return logs


class _Lines(asyncio.Protocol):
    """Adds the lines of one client program to the history, with the time at which they arrive."""

    def __init__(self, client, history):
        self._client, self._history, self._rest = client, history, b""

    def data_received(self, data):
        *lines, self._rest = (self._rest + data).split(b"\n")
        for activity, name, item in (line.decode().split() for line in lines):
            self._history.add(Lane(self._client, activity, name), item, time.perf_counter())
