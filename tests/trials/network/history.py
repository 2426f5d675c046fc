"""What the clients have reported, how long they paused, and whether the logs agree with them. No I/O.

A *lane* is something that must make progress twice a second: the writes to one partition, one group's reads
of one partition, its commits, a queue's jobs from one partition, or the transactions of one id. An *item* is
the start of a record's value, `WRITER.NUMBER`, where the writer is a partition or a transactional producer.
"""

from bisect import bisect_left
from collections import defaultdict
from itertools import pairwise
from typing import NamedTuple

PACE_S = 0.5
"""How long a writer rests after each record or transaction."""
PARTITIONS = 3
VALUE_BYTES = 2_000
"""More than fits into a packet."""


class Lane(NamedTuple):
    client: str
    activity: str
    """One of write, transaction, read, commit and job."""
    name: str
    """Ends with `/TOPIC:PARTITION` for reads and jobs."""


def topics_of(client):
    """Return the topics for a client's plain writes and for its transactions, which span all partitions."""
    return client, f"{client}-transactions"


class History:
    def __init__(self):
        self.times = defaultdict(list)
        self.items = defaultdict(list)

    def add(self, lane, item, at_s):
        self.times[lane].append(at_s)
        self.items[lane].append(item)

    def pauses(self, start_s, end_s):
        """Return the longest time in this period for which each lane was overdue."""
        return {
            lane: max(0, *(b - a - PACE_S for a, b in pairwise([start_s, *during, end_s])))
            for lane, during in self._during(start_s, end_s).items()
        }

    def write_rate(self, start_s, end_s):
        """Return the writes and transactions per second in this period."""
        during = self._during(start_s, end_s)
        written = sum(len(during[lane]) for lane in during if lane.activity in ("write", "transaction"))
        return written / (end_s - start_s)

    def acknowledged(self):
        """Return the items that each partition, named `TOPIC:PARTITION`, must contain."""
        found = defaultdict(set)
        for lane, items in self.items.items():
            plain, transactional = topics_of(lane.client)
            if lane.activity == "write":
                found[f"{plain}:{lane.name}"].update(items)
            elif lane.activity == "transaction":
                for partition in range(PARTITIONS):
                    found[f"{transactional}:{partition}"].update(items)
        return dict(found)

    def unread(self, acknowledged):
        """Return a finding for each group or queue that has not received all these items."""
        return [
            f"{lane.name} has not received {_some(missing)}"
            for lane, items in self._received()
            if (missing := acknowledged.get(_source(lane), set()) - set(items))
        ]

    def received(self):
        """Return the items of each partition that any group or queue has received."""
        found = defaultdict(set)
        for lane, items in self._received():
            found[_source(lane)].update(items)
        return dict(found)

    def _received(self):
        return [(lane, items) for lane, items in self.items.items() if lane.activity in ("read", "job")]

    def _during(self, start_s, end_s):
        return {
            lane: times[bisect_left(times, start_s) : bisect_left(times, end_s)]
            for lane, times in self.times.items()
        }


def judge_logs(logs, acknowledged, received):
    """Return what is wrong with the committed items of each partition, which were read after the others."""
    findings = []
    for name, items in logs.items():
        for verb, expected in (("acknowledged", acknowledged), ("read", received)):
            if lost := expected.get(name, set()) - set(items):
                findings.append(f"{name} lacks {_some(lost)}, which were {verb}")
        latest = {}
        for writer, number in map(_parsed, items):
            if number <= latest.get(writer, -1):
                findings.append(f"{name} has {writer}.{number} after {writer}.{latest[writer]}")
            latest[writer] = number
    return [*findings, *_torn_transactions(logs)]


def _torn_transactions(logs):
    """Yield findings for transactions that a partition lacks although it has a later one of that writer."""
    for name, items in logs.items():
        topic = name.partition(":")[0]
        if topic.endswith("-transactions"):
            latest = dict(map(_parsed, items))
            siblings = {item for each in logs if each.startswith(f"{topic}:") for item in logs[each]}
            absent = map(_parsed, siblings - set(items))
            if torn := {f"{writer}.{number}" for writer, number in absent if number < latest.get(writer, 0)}:
                yield f"{name} lacks {_some(torn)}, which are committed in another partition"


def _source(lane):
    return lane.name.rpartition("/")[2]


def _parsed(item):
    writer, _, number = item.partition(".")
    return writer, int(number)


def _some(items):
    return ", ".join(sorted(items)[:5]) + (f" and {len(items) - 5} more" if len(items) > 5 else "")
