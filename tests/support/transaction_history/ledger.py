"""What transactional producers were told, checked against what read-committed consumers got. Pure.

The simulation and the soak share it. Every value is unique and names its transaction. Events must be reported
in the order in which they happened; a broken promise raises InvariantError.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass, field

from tests.simulator.violation import require

ORDERS, INVOICES, BALANCES = "orders", "invoices", "balances"
"""Writers fill orders and the compacted balances; processors make one invoice of each order."""

NO_DIRTY_READ = "nothing of an open or aborted transaction is read"
NO_LOST_WRITE = "a committed transaction is read whole"
ONE_PLACE = "every record has one offset, and every offset one record"
SAME_LOG = "all readers get the same records in the same order"
EXACTLY_ONCE = "offsets are committed together with the records made from them"
LAST_VALUE = "compaction keeps the last committed value of each key"

OPEN, IN_DOUBT, COMMITTED, ABORTED = "open", "in doubt", "committed", "aborted"


@dataclass
class Attempt:
    """One transaction. It is in doubt from the request to commit until its producer hears the outcome."""

    name: str
    state: str = OPEN
    was_read: bool = False
    values: list = field(default_factory=list)

    @property
    def took_effect(self):
        return self.state == COMMITTED or self.was_read


@dataclass
class Write:
    attempt: Attempt
    topic: str
    key: bytes | None
    """Of an invoice, the value of its order."""
    place: tuple | None = None


class TransactionLedger:
    """See the module."""

    def __init__(self):
        self.attempts = []
        self.seen_end = Counter()
        """By partition, the offset after the last record that any consumer got."""
        self._writes = {}
        self._places = {}
        self._read = defaultdict(lambda: defaultdict(list))
        """Values by reader and partition."""

    def begin(self, producer):
        self.attempts.append(Attempt(f"{producer}/{len(self.attempts)}"))
        return self.attempts[-1]

    def new_value(self, attempt, topic, key):
        value = f"{attempt.name}/{len(attempt.values)}".encode()
        attempt.values.append(value)
        self._writes[value] = Write(attempt, topic, key)
        return value

    def stored(self, value, partition, offset):
        """A producer or a consumer was told that the value is there."""
        write, place = self._writes[value], (*partition, offset)
        require(write.place in (None, place), ONE_PLACE, f"{value} is at {write.place} and {place}")
        write.place = place
        other = self._places.setdefault(place, value)
        require(other == value, ONE_PLACE, f"{place} holds {other} and {value}")

    def aborted(self, attempt):
        require(not attempt.was_read, NO_DIRTY_READ, f"{attempt.name} was read and then aborted")
        attempt.state = ABORTED

    def seen(self, reader, partition, offset, value):
        """Any read-committed consumer got this record."""
        attempt = self._writes[value].attempt
        told = f"{reader} got {value} at {partition} {offset}, which is {attempt.state}"
        require(attempt.state in (IN_DOUBT, COMMITTED), NO_DIRTY_READ, told)
        attempt.was_read = True
        self.seen_end[partition] = max(self.seen_end[partition], offset + 1)
        self.stored(value, partition, offset)

    def read(self, reader, partition, offset, value):
        """The same, for a consumer that reads every partition once from its start."""
        self.seen(reader, partition, offset, value)
        self._read[reader][partition].append(value)

    def settle(self):
        """No transaction is open, all orders are processed, and the readers have reached the ends."""
        for reader in self._read:
            self.check_reader(reader)
        effective = self._effective()
        invoiced = Counter(self._writes[value].key for value in self._of(effective, INVOICES))
        for order in self._of(effective, ORDERS):
            require(invoiced[order] == 1, EXACTLY_ONCE, f"order {order} has {invoiced[order]} invoices")

    def check_reader(self, reader):
        """It has reached the ends, so it must have all of each transaction that took effect."""
        effective, partitions = self._effective(), self._read[reader]
        got = [value for values in partitions.values() for value in values]
        lost = sorted(set(self._of(effective, ORDERS, INVOICES)) - set(got))
        require(not lost, NO_LOST_WRITE, f"{reader} never got {lost[:5]}")
        for partition, values in partitions.items():
            places = [self._writes[value].place for value in values]
            require(places == sorted(set(places)), SAME_LOG, f"{reader} went back in {partition}")
        found, expected = self._balances(got), self._balances(effective)
        require(found == expected, LAST_VALUE, f"{reader} has {found}, not {expected}")

    def _effective(self):
        return [value for each in self.attempts if each.took_effect for value in each.values]

    def _of(self, values, *topics):
        return [value for value in values if self._writes[value].topic in topics]

    def _balances(self, values):
        ordered = sorted(self._of(values, BALANCES), key=lambda value: self._writes[value].place)
        return {self._writes[value].key: value for value in ordered}

    def outcomes(self):
        """How many transactions were in each state when their producer last knew of them."""
        return Counter(each.state for each in self.attempts)
