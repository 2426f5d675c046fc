"""Judges a share group by what its workers wrote down, and by the drops that its brokers logged.

It needs no clocks, because delivery counts order the deliveries of a record. A client may still hand out a
record that it fetched before its broker died, but with a lower count than the next holder's.
"""

import re
from collections import Counter, defaultdict
from dataclasses import dataclass

DELIVERY_LIMIT = 5
REJECTED, EXHAUSTED = "were rejected", "reached the delivery limit"
_DROP = re.compile(
    rf"(?:dropped|set aside) records that ({REJECTED}|{EXHAUSTED}): (\S+)-(\d+) offsets ([\d,-]+)"
)


@dataclass(slots=True)
class Delivery:
    outcome: str
    count: int
    number: int
    is_confirmed: bool = False


class History:
    """`deliveries` has those of each place, which is a topic, a partition and an offset."""

    def __init__(self, folder):
        self.deliveries = defaultdict(list)
        self.confirmed = Counter()
        """The number of confirmed acknowledgements, by the name of the worker's file."""
        self._folder = folder
        self._read_bytes = Counter()
        self._uncommitted = defaultdict(lambda: defaultdict(list))

    def read(self):
        """Read the whole lines that the workers have added, and return how many records were delivered."""
        for path in self._folder.glob("*.history"):
            with path.open("rb") as file:
                file.seek(self._read_bytes[path])
                data = file.read()
            data = data[: data.rfind(b"\n") + 1]
            self._read_bytes[path] += len(data)
            self._add(path.stem, data.decode().splitlines())
        return len(self.deliveries)

    def _add(self, worker, lines):
        uncommitted = self._uncommitted[worker]
        for line in lines:
            match line.split():
                case [outcome, topic, partition, offset, count, number]:
                    delivery = Delivery(outcome, int(count), int(number))
                    self.deliveries[topic, int(partition), int(offset)].append(delivery)
                    uncommitted[topic, partition].append(delivery)
                case ["confirmed", topic, partition]:
                    for delivery in uncommitted[topic, partition]:
                        delivery.is_confirmed = True
                        self.confirmed[worker] += 1
                case words:
                    assert words == ["committed"], f"{worker} wrote {line!r}"
                    uncommitted.clear()


def logged_drops(log):
    """Return the reason for each place whose record a broker has dropped or set aside."""
    return {
        (topic, int(partition), offset): reason
        for reason, topic, partition, ranges in _DROP.findall(log)
        for ends in (each.split("-") for each in ranges.split(","))
        for offset in range(int(ends[0]), int(ends[-1]) + 1)
    }


def lettered_drops(letters):
    """Return the reason for each place that has a dead letter, and the record's number in its copy."""
    reasons = {
        b"Offset rejected by client.": REJECTED,
        b"Offset delivery count exceeded the threshold.": EXHAUSTED,
    }
    drops, numbers = {}, {}
    for letter in letters:
        found = {name.removeprefix("__dlq.errors."): value for name, value in letter.headers}
        place = found["topic"].decode(), int(found["partition"]), int(found["offset"])
        drops[place], numbers[place] = reasons[found["message"]], int(letter.value.split()[0])
    return drops, numbers


def fate(number, deliveries, drop):
    """Say what became of a finished record, given the logged reason for any drop. Raises AssertionError."""
    story = f"record {number} (logged drop: {drop}, {deliveries})"
    assert deliveries, f"{story} was never delivered"
    assert all(each.number == number for each in deliveries), f"{story} had another record's value"
    counts = sorted(each.count for each in deliveries)
    assert 1 <= counts[0] <= counts[-1] <= DELIVERY_LIMIT, f"{story} has an impossible delivery count"
    finished = [each.count for each in deliveries if each.is_confirmed and each.outcome != "release"]
    assert finished in ([], counts[-1:]), f"{story} came again after its confirmation"
    # A last delivery that a broker's failure interrupts is repeated.
    earlier = [each for each in counts if each < DELIVERY_LIMIT]
    assert len(earlier) == len(set(earlier)), f"{story} had a delivery that was not counted"
    last = max(deliveries, key=lambda each: (each.count, each.is_confirmed))
    if last.outcome == "accept" and (last.is_confirmed or not drop):
        return "accepted" if last.is_confirmed else "accepted, but a kill lost the confirmation"
    assert drop, f"{story} was dropped without a report"
    assert drop == EXHAUSTED or last.outcome == "reject", f"{story} was never rejected"
    return f"{drop} and are reported"
