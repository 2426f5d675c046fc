"""Processes of the last release and of today share an application, which keeps its state and its defaults."""

import json
import os
import subprocess
import sys
from collections import defaultdict
from contextlib import ExitStack, contextmanager
from pathlib import Path
from zlib import crc32

from streamkeep.blocking import Admin, Producer
from streamkeep.streams.null_keys import TEXT_NULL
from streamkeep.testing import Cluster
from tests.compat.mixed_cluster import Release
from tests.integration.test_streams import until
from tests.support.release import LAST_VERSION

PROGRAM = Path(__file__).with_name("streams_program.py")
HOUR_MS = 3_600_000
PARTITIONS = 2
PAGES = [f"page-{number}" for number in range(8)]


class Shop:
    """Sends the input in rounds, each of which changes every result once, and knows each output's records."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.rounds = 0
        self.expected = defaultdict(lambda: defaultdict(list))
        self.processes = []
        with Admin(cluster.bootstrap) as admin:
            admin.create_topic("clicks", partitions=PARTITIONS, settings={"retention_ms": -1})
            for table in ("titles", "orders", "customers"):
                admin.create_topic(table, partitions=PARTITIONS, settings={"cleanup_policy": "compact"})
        with Producer(cluster.bootstrap) as producer:
            producer.send("customers", b"Ann", key=b"ann")
            for page in PAGES:
                send_as_librdkafka(producer, "titles", page, page.upper(), 0)

    def send_round(self):
        self.rounds += 1
        with Producer(self.cluster.bootstrap) as producer:
            for page in PAGES:
                self._click(producer, page, self.rounds * HOUR_MS)
                if self.rounds > 1:
                    self.expected["hours"][page].append(1)
                    self.expected["hour-rows"][page].append(1)
            for city in ("Oslo", None):
                key = f"{city}-{self.rounds}"
                producer.send(
                    "orders", json.dumps({"city": city, "customer": "ann"}).encode(), key=key.encode()
                )
                self.expected["named"][key].append(["Ann"])
                self.expected["places"][city or TEXT_NULL.decode()].append({"n": self.rounds})
            self.expected["cities"]["Oslo"].append({"n": self.rounds, "fees": 0})
        self.wait_for_results()

    def send_late_click(self):
        """Its window has closed, so it only counts in the steps without windows."""
        with Producer(self.cluster.bootstrap) as producer:
            self._click(producer, PAGES[0], (self.rounds - 1) * HOUR_MS)
        self.wait_for_results()

    def _click(self, producer, page, time_ms):
        click = json.dumps({"user": f"of-{page}", "tip": None, "price": "9.90"})
        send_as_librdkafka(
            producer, "clicks", page, click, time_ms, headers={"streamkeep.types": "price=decimal"}
        )
        self.expected["prices"][page].append(["str"])
        clicks = len(self.expected["click-counts"][page]) + 1
        self.expected["click-counts"][page].append(clicks)
        self.expected["user-counts"][f"of-{page}"].append(clicks)
        self.expected["tips"][page].append({"tips": 0})
        self.expected["titled"][page].append([page.upper()])

    def results(self):
        """Return all values that were ever written, by topic and key."""
        found = defaultdict(lambda: defaultdict(list))
        for topic in self.expected:
            for record in self.cluster.records(topic):
                key, value = record.key.decode(), json.loads(record.value)
                if topic == "hour-rows":
                    key, value = value["page"], value["count"]
                found[topic][key].append(value)
        return found

    def wait_for_results(self):
        until(lambda: self._is_running() and record_count(self.results()) >= record_count(self.expected))
        assert self.results() == self.expected

    @contextmanager
    def process(self, variables):
        command = [sys.executable, PROGRAM, self.cluster.bootstrap]
        with subprocess.Popen(command, env=os.environ | variables) as process:
            self.processes.append(process)
            try:
                until(self._share_tasks)
                yield
            finally:
                self.processes.remove(process)
                process.terminate()
        assert process.returncode == 0

    def _is_running(self):
        assert [each.poll() for each in self.processes] == [None] * len(self.processes)
        return True

    def _share_tasks(self):
        self._is_running()
        with Admin(self.cluster.bootstrap) as admin:
            outcomes = admin.describe_groups(["shop"])
        members = [] if outcomes.failed else outcomes.values_or_raise()["shop"].members
        settled = [each for each in members if each.assigned and each.assigned == each.target]
        return len(settled) == len(self.processes)


def send_as_librdkafka(producer, topic, key, value, time_ms, *, headers=None):
    partition = crc32(key.encode()) % PARTITIONS
    producer.send(
        topic, value.encode(), key=key.encode(), partition=partition, timestamp_ms=time_ms, headers=headers
    )


def record_count(results):
    return sum(len(values) for keys in results.values() for values in keys.values())


def test_a_rolling_upgrade_and_its_rollback_lose_nothing_and_repeat_nothing(tmp_path):
    released, today = Release(LAST_VERSION, tmp_path).variables, {}
    with Cluster(processes=True) as cluster:
        shop = Shop(cluster)
        with ExitStack() as first, ExitStack() as upgraded, ExitStack() as rolled_back:
            first.enter_context(shop.process(released))
            shop.send_round()
            upgraded.enter_context(shop.process(today))
            shop.send_round()
            first.close()
            shop.send_round()
            shop.send_late_click()
            rolled_back.enter_context(shop.process(released))
            shop.send_round()
            upgraded.close()
            shop.send_round()
        with shop.process(today):  # The last release may have rewritten the application's description.
            shop.send_round()
            shop.send_late_click()
        assert shop.results() == shop.expected
