"""Apache Kafka on the three machines, with TLS and default timeouts.

Its controllers and its replication use Streamkeep's port numbers, so that the same firewall rules apply.
"""

import asyncio
import json
import subprocess

from confluent_kafka import ElectionType
from confluent_kafka.admin import AdminClient

from tests.bench.peers.kafka import CLUSTER_ID, START_TIMEOUT_S, TUNED
from tests.support.kafka.java import KAFKA
from tests.support.waiting import eventually, until
from tests.trials.network.clients.librdkafka import admin_settings
from tests.trials.network.machines import BROKER_PORT, COORDINATOR_PORT, KAFKA_PORT, NUMBERS, addresses, host

_PROPERTIES = """process.roles=broker,controller
node.id={number}
controller.quorum.voters={voters}
listeners=CLIENTS://{host}:{kafka},BROKERS://{host}:{broker},CONTROLLER://{host}:{controller}
listener.security.protocol.map=CLIENTS:SSL,BROKERS:SSL,CONTROLLER:SSL
controller.listener.names=CONTROLLER
inter.broker.listener.name=BROKERS
log.dirs={folder}/kafka-{number}
min.insync.replicas=2
ssl.client.auth=required
ssl.keystore.type=PEM
ssl.keystore.location={folder}/server.pem
ssl.truststore.type=PEM
ssl.truststore.location={folder}/ca.crt
"""


class Kafka:
    """A node on each machine, which is both broker and controller. It has the methods of `Streamkeep`."""

    CLIENTS = ("librdkafka", "java")

    def __init__(self, machines):
        self._machines = machines
        self._admin = None

    async def start(self):
        for number in NUMBERS:
            properties = self._write_properties(number)
            tool = KAFKA.command("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", properties)
            await asyncio.to_thread(subprocess.run, tool, check=True, stdout=subprocess.DEVNULL)
        for number in NUMBERS:
            command = KAFKA.command("kafka.Kafka", self._properties(number), jvm=TUNED, log_level="info")
            self._machines.start(number, f"kafka-{number}", command)
        logs = [self._machines.log(f"kafka-{number}") for number in NUMBERS]
        await until(lambda: all(b"Server started" in each.read_bytes() for each in logs), START_TIMEOUT_S)
        settings = admin_settings(addresses(KAFKA_PORT), self._machines.folder)
        self._admin = AdminClient(settings | {"log_level": 0})

    async def close(self):
        self._admin = None

    async def active(self):
        """Return the machine of the active controller."""
        files = self._machines.folder.glob("kafka-*/__cluster_metadata-0/quorum-state")
        states = [json.loads(each.read_text()) for each in files]
        return max(states, key=lambda each: each["leaderEpoch"])["leaderId"]

    async def verdicts(self):
        """Return the brokers that the metadata omits."""
        listed = (await asyncio.to_thread(self._admin.list_topics, timeout=30)).brokers
        return {number: "fenced" for number in NUMBERS if number not in listed}

    async def health(self):
        return []

    async def settle(self):
        async def check():
            elected = asyncio.wrap_future(self._admin.elect_leaders(ElectionType.PREFERRED))
            await asyncio.gather(elected, return_exceptions=True)  # The metadata shows whether it worked.
            for topic in (await asyncio.to_thread(self._admin.list_topics, timeout=30)).topics.values():
                for each in topic.partitions.values():
                    is_settled = len(each.isrs) == len(NUMBERS) and each.leader == each.replicas[0]
                    assert is_settled, f"{topic.topic}:{each.id} has not recovered"

        await eventually(check)

    def _properties(self, number):
        return self._machines.folder / f"kafka-{number}.properties"

    def _write_properties(self, number):
        text = _PROPERTIES.format(
            number=number,
            voters=",".join(f"{each}@{host(each)}:{COORDINATOR_PORT}" for each in NUMBERS),
            host=host(number),
            kafka=KAFKA_PORT,
            broker=BROKER_PORT,
            controller=COORDINATOR_PORT,
            folder=self._machines.folder,
        )
        self._properties(number).write_text(text)
        return self._properties(number)
