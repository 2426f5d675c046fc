"""Node and Java publish to one topic. The guide's programs read it: a group, a queue and a web page."""

from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial

from tests.trials.gateway import guide, tools
from tests.trials.gateway.programs import Program, wait_for

BATCH = 100
KEYS = 37
"""Of each publisher. A batch has several records of each."""
_WINDOW = 200
"""The examples' five records at a time would take too long for all of them."""


@contextmanager
def flowing(site, topic, browser, origin):
    site.cluster.create_topic(topic, partitions=6, replication_factor=3)
    _prepare(site, topic)
    commands = {
        "node": ("node", "load.js", topic),
        "java": (*tools.JAVA, "Load", topic, site.address),
        "node-member": ("node", "consume.js"),
        "go-member": (f"{topic}-go/bin/consume",),
        "worker": ("node", "work.js"),
        "batch-worker": ("node", "batches.js", topic),
    }
    login = {"authorization": site.variables["AUTHORIZATION"]}
    with ThreadPoolExecutor() as threads, ExitStack() as stack:
        programs = [
            stack.enter_context(Program(site.folder, f"{topic}-{name}", *command, **site.variables))
            for name, command in commands.items()
        ]
        page = stack.enter_context(browser.new_page(ignore_https_errors=True, extra_http_headers=login))
        page.goto(f"http://{origin}/events.html")
        yield Traffic(site.cluster, topic, programs, page, threads)


def _prepare(site, topic):
    group = {"orders": topic, "billing": f"{topic}-billing", "Unacked: 5": f"Unacked: {_WINDOW}"}
    page = {"http://localhost:8082": f"https://{site.address}", "orders": topic, "<pre": "<pre hidden"}
    for name, changes in {
        "consume.js": group,
        "work.js": {"orders": topic, "shipping": f"{topic}-shipping"},
        "events.html": page,
    }.items():
        (site.folder / name).write_text(guide.printed(name, changes))
    tools.copy_examples("go", site.folder / f"{topic}-go", {"consume/main.go": group})
    tools.build_go(site.folder / f"{topic}-go")


class Traffic:
    def __init__(self, cluster, topic, programs, page, threads):
        self._cluster, self._topic, self._programs = cluster, topic, programs
        self._page, self._threads = page, threads
        self._sent = {each: [] for each in programs[:2]}
        self._readers = {"the group": programs[2:4], "the queue": programs[4:]}

    def publish_through(self, fault, records):
        """Cause the fault when a quarter of the records is acknowledged, and wait until all are read."""
        batches, before = -(-records // BATCH // len(self._sent)), self._acknowledged_batches()
        feeding = [self._threads.submit(self._feed, each, batches) for each in self._sent]
        total = batches * len(self._sent)
        self._wait(lambda: self._acknowledged_batches() > before + total // 4, "the publishers to begin")
        fault()
        self._wait(lambda: self._acknowledged_batches() == before + total, "the publishers to finish")
        for each in feeding:
            each.result()
        count = (before + total) * BATCH
        for name in self._readers:
            wait_for(
                partial(self._has_got, name, count), f"{name} to catch up", *self._programs, interval_s=1
            )

    def check(self):
        """Fail for a lost, misplaced or reordered record. Return the repetitions by who has made them."""
        records = self._cluster.records(self._topic)
        stored = {f"{each.partition}:{each.offset}": each.value.decode() for each in records}
        for publisher, values in self._sent.items():
            found = [stored.get(position) for line in publisher.lines for position in line.split()]
            assert found == values, f"records of {publisher.name} are not where they were acknowledged"
        sent = [value for values in self._sent.values() for value in values]
        assert _by_key(dict.fromkeys(stored.values())) == _by_key(sent), "first copies are out of order"
        retries = sum(each.errors.count("\n") for each in self._sent)
        assert len(stored) - len(sent) <= retries * BATCH, "there are duplicates that no caller has caused"
        self._wait(lambda: self._page.evaluate("log.childNodes.length") >= len(stored), "the web page")
        shown = self._page.text_content("#log").splitlines()
        assert _by_key(shown) == _by_key(stored.values()), "the web page differs from the topic"
        repetitions = {"the publishers": len(stored) - len(sent)}
        for name, members in self._readers.items():
            self._wait(lambda name=name: len(self._handled(name)) >= len(stored), f"{name} to finish")
            assert set(self._handled(name)) == set(sent), f"{name} has other records than were sent"
            assert all(each.lines for each in members), f"a member of {name} has got nothing"
            repetitions[name] = len(self._handled(name)) - len(stored)
        print(f"  {len(sent):,} acknowledged, none lost, first copies in key order; {retries} calls retried")
        return repetitions

    def _feed(self, publisher, batches):
        sent = self._sent[publisher]
        for _ in range(batches):
            sent += [f"{publisher.name}-{n % KEYS}:{n}" for n in range(len(sent), len(sent) + BATCH)]
            publisher.process.stdin.write(" ".join(sent[-BATCH:]).encode() + b"\n")

    def _acknowledged_batches(self):
        return sum(len(each.lines) for each in self._sent)

    def _has_got(self, reader, count):
        return len(set(self._handled(reader))) >= count

    def _handled(self, reader):
        return [line.partition(" ")[2] for each in self._readers[reader] for line in each.lines]

    def _wait(self, condition, what):
        wait_for(condition, what, *self._programs)


def _by_key(values):
    grouped = defaultdict(list)
    for each in values:
        grouped[each.partition(":")[0]].append(each)
    return grouped
