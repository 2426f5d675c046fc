"""Runs a scenario script on the share groups' arbiter. A trace has its orders, each with its time.

CONSUMER BROKER EVENT    a session reports: fetching, claiming, offering, buffering, settled or closed
forget BROKER            the broker's stream ends
wait MS                  time passes, and the arbiter ticks whenever it has asked to
consumers                how many it remembers
"""

from __future__ import annotations

from streamkeep_broker.groups.shares.arbiter import Arbiter
from streamkeep_proto.v1.share_groups_pb2 import ORDER_DELIVER, SessionEvent, SessionOrder
from tests.golden.scripts import traced


class Scenario:
    def __init__(self):
        self._arbiter = Arbiter(self._send)
        self._now_s = 0.0
        self._lines = []
        self._claims = set()

    def run(self, command):
        self._lines = []
        match command.split():
            case ["wait", duration_ms]:
                self._wait_until(self._now_s + int(duration_ms) / 1e3)
            case ["forget", broker]:
                self._arbiter.forget(broker, self._now_s)
            case ["consumers"]:
                self._lines.append(str(len(self._arbiter)))
            case [consumer, broker, event]:
                self._report(consumer.encode(), broker, event)
            case _:
                raise ValueError(f"unknown command: {command}")
        self._wait_until(self._now_s)
        return "".join(f"{line}\n" for line in self._lines or ["no order"])

    def _report(self, consumer, broker, event):
        if event == "claiming":
            self._claims.add((consumer, broker))
        self._arbiter.report(consumer, broker, SessionEvent.Value(f"SESSION_{event.upper()}"), self._now_s)

    def _wait_until(self, end_s):
        while (due_s := self._arbiter.tick(self._now_s)) <= end_s:
            assert due_s > self._now_s, "a tick leaves nothing that is due"
            self._now_s = due_s
        self._now_s = end_s

    def _send(self, consumer, broker, order):
        if order == ORDER_DELIVER:
            assert (consumer, broker) in self._claims, "a session delivers once for each claim"
            self._claims.remove((consumer, broker))
        name = SessionOrder.Name(order).removeprefix("ORDER_").lower()
        self._lines.append(f"{1e3 * self._now_s:.0f} ms: {consumer.decode()} {broker} {name}")


def run_script(script: str) -> str:
    return traced(script, Scenario().run)
