"""Streamkeep's side: a coordinator and a broker, the blocking SDK, and `streamctl streams run`."""

import asyncio
import json
import subprocess
import sys
import uuid
from contextlib import contextmanager
from pathlib import Path

from streamkeep import TopicPartition
from streamkeep.blocking import Admin, Consumer, Producer
from streamkeep.errors import OffsetOutOfRangeError, StreamkeepError
from tests.support.processes.cluster import Cluster
from tests.support.waiting import DEADLINE_S
from tests.trials.defaults.clock import Calendar
from tests.trials.defaults.mishaps import NETWORK_HOST


@contextmanager
def streamkeep(folder):
    calendar = Calendar(folder / "calendar")
    cluster = Cluster(folder, broker_flags={"retention-check-ms": "500"})
    for server in cluster.servers:
        server.variables = calendar.python_variables()
    with asyncio.Runner() as runner:
        runner.run(cluster.__aenter__())
        try:
            with Admin(cluster.bootstrap) as admin:
                admin.wait_for_brokers(1)
                yield Streamkeep(cluster, admin, calendar, runner.run)
        finally:
            runner.run(cluster.close())


class Streamkeep:
    def __init__(self, cluster, admin, calendar, run):
        self.calendar = calendar
        self._cluster, self._admin, self._run = cluster, admin, run

    def new_topic(self, label, *, retention_days=None, is_compacted=False, is_precious=False):
        """Create a topic with one partition. `is_precious` changes nothing here."""
        topic = f"{label}-{uuid.uuid4().hex[:8]}"
        settings = {"retention_ms": f"{retention_days}d"} if retention_days else {}
        settings |= {"cleanup_policy": "compact"} if is_compacted else {}
        self._admin.create_topic(topic, partitions=1, settings=settings)
        return topic

    def delete_topic(self, topic):
        self._admin.delete_topic(topic)

    def groups(self):
        return [each.group for each in self._admin.list_groups()]

    def is_emptied(self, topic):
        place = TopicPartition(topic, 0)
        first, end = (
            self._admin.list_offsets({place: each}).values_or_raise()[place].offset
            for each in ("earliest", "latest")
        )
        return first == end > 0

    def write(self, topic, values, days_ago=0):
        with Producer(self._cluster.bootstrap) as producer:
            for value in values:
                producer.send(topic, value, timestamp_ms=self.calendar.time_ms(days_ago))

    def send_and_close(self, topic, records):
        """Return how the program learnt of a failure, or None."""
        call = "send"
        try:
            with Producer(self._cluster.bootstrap) as producer:
                for key, value in records:
                    producer.send(topic, value, key=key)
                call = "close"
        except StreamkeepError as error:
            return f"{call} raised {type(error).__name__}"
        return None

    def read(self, topic):
        return [each.value for each in _records(self._cluster.bootstrap, topic)]

    def follow(self, topic):
        """Run the group that is named after the topic, until it has read and committed a new record."""
        marker, received = uuid.uuid4().bytes, []
        self.write(topic, [marker])
        with Consumer(self._cluster.bootstrap, group=topic, idle_timeout_ms=60_000) as consumer:
            consumer.subscribe(topic)
            try:
                for record in consumer:
                    received.append(record.value)
                    if record.value == marker:
                        consumer.commit()
                        return received
            except OffsetOutOfRangeError:  # The records are lost, although the reader is told.
                return received
        raise SystemExit(f"Streamkeep's group {topic} gets no new records")

    def count(self, program, deliveries):
        """Run a program of `orders.py` after each delivery, and return the last count of each row."""
        bootstrap, topic = self._cluster.bootstrap, f"{program}-orders"
        self._admin.create_topic(topic, partitions=1)
        streamctl, module = Path(sys.executable).with_name("streamctl"), Path(__file__).with_name("orders.py")
        command = [streamctl, "--bootstrap", bootstrap, "streams", "run", f"{module}:{program}"]
        for delivery in deliveries:
            with Producer(bootstrap) as producer:
                for region, time_ms in delivery:
                    producer.send(topic, json.dumps({"region": region}).encode(), timestamp_ms=time_ms)
            done = subprocess.run(
                [*command, "--until", "end"],
                cwd=self._cluster.folder,
                capture_output=True,
                text=True,
                timeout=DEADLINE_S,
                check=False,
            )
            assert done.returncode == 0, done.stdout + done.stderr
        rows = {each.key: each.value for each in _records(bootstrap, f"{program}-counts")}
        return [json.loads(each)["orders"] for each in rows.values()]

    def read_as_stranger(self, topic):
        """Move the servers to the network. Return what a client without credentials reads, and a remark."""
        servers = self._cluster.servers
        for server in reversed(servers):
            self._run(server.stop())
            server.address = server.address.replace("127.0.0.1", NETWORK_HOST)
        bootstrap = self._cluster.brokers[1].flags["coordinators"] = self._cluster.coordinator.address
        refusing = [each for each in servers if self._refuses_to_start(each)]
        try:
            received = _records(bootstrap, topic, request_timeout_ms=3000)
        except StreamkeepError:
            if not refusing:
                raise
            received = []
        for server in refusing:  # The control: nothing but the missing consent has kept the stranger out.
            server.flags["authentication"] = "anonymous"
            self._run(server.start())
        assert _records(bootstrap, topic)
        return received, f"; {len(refusing)} of {len(servers)} servers refused to start"

    def _refuses_to_start(self, server):
        server.log_path.write_text("")
        try:
            self._run(server.start())
        except AssertionError:
            self._run(server.kill())
            if "authentication" not in server.log_path.read_text():
                raise
            return True
        return False


def _records(bootstrap, topic, **options):
    with Consumer(bootstrap, idle_timeout_ms=500, **options) as consumer:
        consumer.assign([(topic, 0)])
        return list(consumer)
