"""Two Kafka Connect workers capture a PostgreSQL table with Debezium, and the topic must equal the table.

A writer changes the table throughout. The worker that runs the task is killed, and then a broker.
"""

import json
import random
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from contextlib import ExitStack, contextmanager
from pathlib import Path

from streamkeep.errors import UnknownTopicError
from streamkeep.testing import Cluster
from streamkeep_common.seams.real.clock import RealClock
from tests.connectors.postgres_server import PASSWORD, PostgresServer
from tests.support.kafka.java import JARS, KAFKA, fetch_archive
from tests.support.ports import reserve_address

DEBEZIUM = "io.debezium:debezium-connector-postgres:3.7.1.Final:tar.gz:plugin"
PLUGINS = JARS / "debezium-3.7.1"
TOPIC = "shop.public.orders"
ROWS = 2_000
TIMEOUT_S = 600

WORKER = """bootstrap.servers={bootstrap}
group.id=connect
listeners=http://{address}
rest.advertised.host.name=127.0.0.1
plugin.path={plugins}
plugin.discovery=service_load
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
status.storage.topic=connect-status
key.converter=org.apache.kafka.connect.json.JsonConverter
value.converter=org.apache.kafka.connect.json.JsonConverter
key.converter.schemas.enable=false
value.converter.schemas.enable=false
offset.flush.interval.ms=1000
scheduled.rebalance.max.delay.ms=0
"""


def wait_for(what, condition):
    """Return the condition's first true result. A worker that is starting or rebalancing refuses requests."""
    clock, refusal = RealClock(), None
    began_s = clock.monotonic()
    while clock.monotonic() - began_s < TIMEOUT_S:
        try:
            if result := condition():
                print(f"{what} ({clock.monotonic() - began_s:.0f} s)", flush=True)
                return result
        except (OSError, UnknownTopicError) as error:
            refusal = error
        time.sleep(1)
    raise AssertionError(f"timed out waiting until {what}; the last error was {refusal!r}")


class Worker:
    """A process of `connect-distributed`, which is killed when the block ends."""

    def __init__(self, cluster, folder):
        self.address = reserve_address()
        properties = folder / f"{self.address}.properties"
        properties.write_text(
            WORKER.format(bootstrap=cluster.kafka_bootstrap, address=self.address, plugins=PLUGINS)
        )
        self._log = folder / f"{self.address}.log"
        with self._log.open("w") as log:
            command = KAFKA.command("org.apache.kafka.connect.cli.ConnectDistributed", properties)
            self._process = subprocess.Popen(command, stdout=log, stderr=log)

    def __enter__(self):
        return self

    def __exit__(self, error_type, *_):
        self.kill()
        if error_type is not None:
            print(f"--- the log of {self.address} ends with:\n{self._log.read_text()[-4_000:]}")

    def kill(self):
        self._process.kill()
        self._process.wait()

    def request(self, path, body=None):
        assert self._process.poll() is None, "the worker has exited"
        data, method = (None, "GET") if body is None else (json.dumps(body).encode(), "PUT")
        url, headers = f"http://{self.address}{path}", {"Content-Type": "application/json"}
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(urllib.request.Request(url, data, headers, method=method), timeout=120) as response:
            return json.load(response)

    def task_owner(self):
        """Return the address of the worker that is running the connector's task, if any."""
        tasks = self.request("/connectors/shop/status")["tasks"]
        assert all(task["state"] != "FAILED" for task in tasks), tasks
        return next((task["worker_id"] for task in tasks if task["state"] == "RUNNING"), None)


def connector_config(database):
    return {
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "database.hostname": "127.0.0.1",
        "database.port": str(database.server.port),
        "database.user": "postgres",
        "database.password": PASSWORD,
        "database.dbname": database.name,
        "topic.prefix": "shop",
        "topic.creation.default.partitions": "3",
        "topic.creation.default.replication.factor": "3",
    }


@contextmanager
def writing(database):
    """Insert, update and delete random rows until the block ends."""
    done, rng = threading.Event(), random.Random(1)

    def write():
        with database.connect() as connection:
            while not done.wait(0.05):
                connection.execute(
                    f"insert into orders values ({rng.randrange(2 * ROWS)}, 1, 'new') "
                    "on conflict (id) do update set total = orders.total + 1; "
                    f"delete from orders where id = {rng.randrange(2 * ROWS)}"
                )

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
        assert writer.is_alive(), "the writer has failed"
    finally:
        done.set()
        writer.join()


def rows_in_topic(cluster):
    """Return the table that results from applying the topic's change events."""
    latest = {each.key: each.value and json.loads(each.value)["after"] for each in cluster.records(TOPIC)}
    return sorted((row["id"], row["total"], row["note"]) for row in latest.values() if row)


def wait_for_changes(cluster, when):
    count = len(cluster.records(TOPIC))
    wait_for(f"changes arrive {when}", lambda: len(cluster.records(TOPIC)) > count + 100)


def capture_through_faults(cluster, database, workers):
    first, second = workers.values()
    wait_for("both workers are up", lambda: first.request("/health") and second.request("/health"))
    wait_for(
        "the connector exists", lambda: first.request("/connectors/shop/config", connector_config(database))
    )
    wait_for("the snapshot has arrived", lambda: len(cluster.records(TOPIC)) >= ROWS // 2)
    wait_for_changes(cluster, "after the snapshot")
    workers.pop(wait_for("a worker runs the task", first.task_owner)).kill()
    (survivor,) = workers.values()
    wait_for("the task has moved from the killed worker", lambda: survivor.task_owner() == survivor.address)
    wait_for_changes(cluster, "from the other worker")
    cluster.kill_leader(TOPIC, timeout_s=TIMEOUT_S)
    wait_for_changes(cluster, "after a broker was killed")


def main():
    KAFKA.fetch()
    fetch_archive(DEBEZIUM, PLUGINS)
    with ExitStack() as running:
        folder = Path(running.enter_context(tempfile.TemporaryDirectory(prefix="streamkeep-debezium-")))
        database = running.enter_context(PostgresServer()).main
        database.sql(
            "create table orders (id bigint primary key, total int, note text)",
            f"insert into orders select n, n, 'größe ' || n from generate_series(1, {ROWS}) n",
        )
        cluster = running.enter_context(Cluster(processes=True, kafka=True, brokers=3))
        workers = [running.enter_context(Worker(cluster, folder)) for _ in range(2)]
        with writing(database):
            capture_through_faults(cluster, database, {worker.address: worker for worker in workers})
        table = database.sql("select id, total, note from orders order by id")
        wait_for("the topic equals the table", lambda: rows_in_topic(cluster) == table)
        print(f"{len(table):,} rows, from {len(cluster.records(TOPIC)):,} records")
    return 0


if __name__ == "__main__":
    sys.exit(main())
