"""Runs each of examples/gateway against each kind of handler, side by side.

The first member has the handler, and gets into trouble at its third record. A second member with a plain
handler joins then. Both write what they begin, fail and end into the case's file `events`.
"""

import shutil
import signal
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import product
from threading import Event
from typing import NamedTuple

from streamkeep.blocking import Admin, Producer
from tests.trials.gateway import production, tools
from tests.trials.gateway.programs import Program, wait_for

HANDLERS = ("throws", "slow", "blocks", "SIGTERM", "SIGKILL")
WINDOWS = {"consume": 5, "work": 10, "read": 1}
"""How many records each example can have without an outcome."""
PARTITIONS = 4


class Size(NamedTuple):
    """`limit_s` is the slow members' max_processing_ms. A group's window takes longer than that."""

    slow_s: float
    limit_s: float
    blocked_s: float
    reaches_limits: bool


FULL = Size(slow_s=5, limit_s=20, blocked_s=90, reaches_limits=True)
SHORT = Size(slow_s=0.5, limit_s=300, blocked_s=1, reaches_limits=False)


def judge(site, languages, size):
    for language in languages:
        _prepare(site.folder / f"handlers-{language}", language)
        _publish_once(site, language)
    with ExitStack() as stack:
        admin = stack.enter_context(Admin(site.cluster.bootstrap, tls=site.cluster.tls))
        producer = stack.enter_context(Producer(site.cluster.bootstrap, tls=site.cluster.tls))
        shared = site, admin, producer, size
        cases = [Case(*shared, *each) for each in product(languages, WINDOWS, HANDLERS)]
        if size.reaches_limits:
            cases += [Case(*shared, *each, "hangs") for each in product(languages, ("consume", "work"))]
            patient = stack.enter_context(production.direct_gateway(site, "patient", *production.PATIENT))
            usual = stack.enter_context(production.direct_gateway(site, "usual"))
            cases += [Case(*shared, *each, "blocks", patient) for each in product(languages, WINDOWS)]
            cases.append(Case(*shared, "node", "work", "blocks", usual))
        for each in cases:
            admin.create_topic(each.name, partitions=PARTITIONS)
        outcomes = {}
        with ThreadPoolExecutor(len(cases)) as threads:
            for each in sorted(cases, key=lambda case: "-blocks" not in case.name):
                outcomes[each.name] = threads.submit(each.run)
                each.has_begun.wait()  # Starting all programs together would overload a small machine.
    for name, outcome in sorted(outcomes.items()):
        print(
            f"  {name:<27} {f'FAILED: {outcome.exception()!r}' if outcome.exception() else outcome.result()}"
        )
    for outcome in outcomes.values():
        outcome.result()
    print(f"{len(cases)} cases of examples and handlers passed")


def _prepare(folder, language):
    """Change only the examples' names and max_processing_ms, and what their handlers call."""
    if language == "node":
        topic, limit = {"'orders'": "process.env.TOPIC"}, "maxProcessingMs: process.env.LIMIT_MS"
        changes = {
            "consume.js": topic | {"'billing'": f"process.env.GROUP, {limit}"},
            "work.js": topic | {"'shipping'": f"process.env.GROUP, {limit}"},
            "read.js": topic,
        }
        tools.copy_examples(language, folder, changes)
        return
    topic = {'"fmt"': 'fmt "example/handler"', '"orders"': "fmt.Topic"}
    member = topic | {"MaxUnacked:": "MaxProcessingMs: fmt.LimitMs, MaxUnacked:"}
    changes = {
        "consume/main.go": member | {'"billing"': "fmt.Group"},
        "work/main.go": member | {'"shipping"': "fmt.Group"},
        "read/main.go": topic,
    }
    tools.copy_examples(language, folder, changes)
    (folder / "handler").mkdir()
    shutil.copy(tools.HERE / "handler.go", folder / "handler")
    tools.build_go(folder)


def _publish_once(site, language):
    if language == "node":
        site.cluster.create_topic("orders")
    before = len(site.cluster.records("orders"))
    command = ("node", "publish.js") if language == "node" else ("bin/publish",)
    tools.run(site.folder / f"handlers-{language}", *command, **site.variables)
    assert [each.value for each in site.cluster.records("orders")[before:]] == [b"rice"]


class Case:
    """One example with one handler, on a topic of its own. It goes through nginx, or to `gateway`."""

    def __init__(self, site, admin, producer, size, *choice):
        self._site, self._admin, self._producer, self._size = site, admin, producer, size
        self._language, self._example, self._handler, self._gateway = (*choice, None)[:4]
        self.name = "-".join([*choice[:3], *(each.name for each in choice[3:])])
        self._folder, self._group = site.folder / self.name, f"{self.name}-members"
        self._is_cut_off = self.name.endswith("-usual")
        self._sent, self._members, self.has_begun = [], [], Event()

    def run(self):
        """Return a line about the outcome."""
        try:
            return self._run()
        finally:
            self.has_begun.set()

    def _run(self):
        self._folder.mkdir()
        (self._folder / "events").touch()
        if self._gateway:
            self._gateway.wait_until_ready()
        # A member cannot give up a partition whose records it holds, so its window must not span two.
        blocks_a_partition = (self._example, self._handler) == ("consume", "blocks")
        if blocks_a_partition:
            self._publish(2 * WINDOWS["consume"], partitions=[PARTITIONS - 1])
        else:
            self._publish(3 if (self._example, self._handler) == ("read", "slow") else 6)
        with ExitStack() as stack:
            first = self._start(stack, "first", self._handler)
            self._wait(lambda: self._values("began"), "the first record")
            self.has_begun.set()
            self._wait(lambda: self._values("troubled", "first"), "the trouble")
            if blocks_a_partition:
                self._publish(6)
            began_s, waited = time.perf_counter(), ""
            if self._handler.startswith("SIG"):
                self._interrupt(first)
                self._start(stack, "again", "plain")
            if self._example != "read":
                self._start(stack, "second", "plain")
                waited = f", the second member began after {self._until_second_has_work():.1f} s"
            if self._handler == "hangs":
                self._wait(lambda: "max_processing_ms" in first.errors, "the report")
                assert self._members.pop().stop(signal.SIGTERM) == 0
                self._publish(1)  # Only the first member is left for these.
            if self._handler == "throws":
                self._wait(self._has_failed_twice, "the second failure")
            if self._handler == "blocks":
                time.sleep(max(0, began_s + self._size.blocked_s - time.perf_counter()))
                (self._folder / "go-on").touch()
                first.process.send_signal(signal.SIGCONT)
            self._wait(lambda: set(self._values("ended")) == set(self._sent), "all records")
            self._stop_members()
        return f"{len(self._sent)} handled, {self._check()} repeated{waited}"

    def _start(self, stack, member, handler):
        programs, size = self._site.folder / f"handlers-{self._language}", self._size
        command = [programs / "bin" / self._example]
        if self._language == "node":
            command = ["node", "-r", tools.HERE / "handler.js", programs / f"{self._example}.js"]
        variables = self._site.variables | {"TOPIC": self.name, "GROUP": self._group, "MEMBER": member}
        variables |= {"HANDLER": handler, "PAUSE_MS": f"{size.slow_s * 1_000:.0f}"}
        variables |= {"LIMIT_MS": f"{size.limit_s * 1_000:.0f}" if handler in ("slow", "hangs") else "0"}
        if self._gateway:
            variables["GATEWAY_ADDRESS"] = self._gateway.grpc.replace("127.0.0.1", "localhost")
        self._members.append(stack.enter_context(Program(self._folder, member, *command, **variables)))
        return self._members[-1]

    def _publish(self, count, partitions=range(PARTITIONS)):
        for partition in partitions:
            values = [f"{partition}:{len(self._sent) + n}" for n in range(count)]
            self._producer.send_many(self.name, [each.encode() for each in values], partition=partition)
            self._sent += values
        self._producer.flush()

    def _interrupt(self, member):
        """Send the signal in the middle of a record."""
        self._members.remove(member)
        member.process.send_signal(getattr(signal, self._handler))
        time.sleep(0.5)
        if (self._example, self._handler) == ("work", "SIGTERM"):
            self._until_drained()
        (self._folder / "go-on").touch()
        assert member.wait() == (0 if self._handler == "SIGTERM" else -signal.SIGKILL), member.errors
        if self._handler == "SIGTERM":
            assert sorted(self._values("began")) == sorted(self._values("ended")), "a record was abandoned"

    def _until_drained(self):
        """While a worker finishes its jobs, it asks for no others."""

        def capacities():
            return [each.capacity for each in self._admin.describe_queue(self._group).members]

        self._wait(lambda: capacities() == [0], "the worker to ask for no more jobs")

    def _until_second_has_work(self):
        """A blocked member stays blocked until then. A slow one may first finish its window."""
        began_s = time.perf_counter()

        def has_work():
            if not self._values("ended", "second") and set(self._values("ended")) == set(self._sent):
                self._publish(3)
            return self._values("ended", "second")

        self._wait(has_work, "the second member to get a record")
        waited_s = time.perf_counter() - began_s
        assert self._size is SHORT or waited_s < 60, f"the second member was starved for {waited_s:.0f} s"
        return waited_s

    def _stop_members(self):
        """One member may have done all the work. SIGTERM would kill another that is still starting."""
        if self._example != "read":
            self._wait(self._have_all_joined, "every member to join")
        for each in self._members:
            status = each.stop(signal.SIGTERM)
            assert status == 0, f"{each.name} exited with {status}: {each.errors}"

    def _have_all_joined(self):
        """The examples' client ids end with their process ids."""
        is_queue = self._example == "work"
        described = (
            self._admin.describe_queue(self._group)
            if is_queue
            else self._admin.describe_groups([self._group])[self._group]
        )
        joined = {each.client_id.rpartition("-")[2] for each in described.members}
        return joined >= {str(each.process.pid) for each in self._members}

    def _has_failed_twice(self):
        if len(self._values("failed")) < 2 and set(self._values("ended")) == set(self._sent):
            self._publish(3)
        return len(self._values("failed")) == 2

    def _check(self):
        """Return the number of repetitions."""
        repeated = Counter(self._values("began")) - Counter(self._sent)
        if self._handler in ("SIGKILL", "hangs") or self._is_cut_off:
            # Acks that the process has not sent yet are lost with it.
            assert 1 <= repeated.total() <= WINDOWS[self._example] + 2, repeated
        else:
            assert repeated == Counter(self._values("failed")), repeated
            assert len(self._values("failed")) == (2 if self._handler == "throws" else 0)
        if self._is_cut_off:
            assert "--ping-timeout-ms (60000)" in self._gateway.errors
        if self._example != "work":
            firsts = list(dict.fromkeys(self._values("ended")))
            assert _by_partition(firsts) == _by_partition(self._sent), "records are out of order"
        if self._example == "consume":
            offsets = self._admin.list_group_offsets([self._group])[self._group]
            assert sum(each.offset for each in offsets.values()) == len(self._sent), "acks are not stored"
        return repeated.total()

    def _values(self, event, member=None):
        rows = [line.split() for line in (self._folder / "events").read_text().split("\n")[:-1]]
        return [value for who, what, value in rows if what == event and member in (who, None)]

    def _wait(self, condition, what):
        wait_for(condition, f"{what} in {self.name}", *self._members, interval_s=0.25)


def _by_partition(values):
    return sorted(values, key=lambda each: each.partition(":")[0])
