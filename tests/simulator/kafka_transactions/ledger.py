"""What the producers were told about their transactions, and the checks of what consumers read. Pure."""

from collections import Counter
from dataclasses import dataclass, field

from tests.simulator.violation import require

EXPECTED_ERRORS = "a producer that follows the protocol gets no error that it cannot handle"
SIXTEEN_BITS = "a producer's epoch stays below the limit"
FENCED = "a producer cannot commit once its successor has initialized"
EXACTLY_ONCE = "a committed record is read exactly once, and in order"
ATOMIC = "a transaction's records are read all or none, as its producer was told"
OFFSETS = "a group's offsets are those of its last committed transaction"


@dataclass
class Transaction:
    """`committed` is None while the producer does not know the outcome of its commit request."""

    serial: int
    transactional_id: str
    records: dict = field(default_factory=dict)
    """The values that were sent to each partition, in order."""
    offsets: list = field(default_factory=list)
    """The partitions for which the serial number was committed as the group's offset."""
    committed: bool | None = False


class Ledger:
    def __init__(self):
        self.transactions = []

    def begin(self, transactional_id):
        self.transactions.append(Transaction(len(self.transactions) + 1, transactional_id))
        return self.transactions[-1]

    def commits(self, transactional_id):
        return sum(
            bool(each.committed) for each in self.transactions if each.transactional_id == transactional_id
        )

    def check(self, logs, offsets):
        """Compare the ledger with the committed values of each partition, and the offsets of each group."""
        read = Counter(value for log in logs.values() for value in log)
        require(max(read.values(), default=1) == 1, EXACTLY_ONCE, f"{read.most_common(1)}")
        visible = [each for each in self.transactions if _is_visible(each, read)]
        for transactional_id, found in offsets.items():
            own = [each for each in visible if each.transactional_id == transactional_id]
            for partition, log in logs.items():
                sent = [value for each in own for value in each.records.get(partition, ())]
                stored = [value for value in log if value.startswith(transactional_id.encode())]
                require(stored == sent, EXACTLY_ONCE, f"{partition} has {stored}, not {sent}")
            expected = dict.fromkeys(found, -1)
            expected |= {partition: each.serial for each in own for partition in each.offsets}
            require(found == expected, OFFSETS, f"{transactional_id} has {found}, not {expected}")


def _is_visible(transaction, read):
    seen = {value in read for values in transaction.records.values() for value in values}
    allowed = [{True}, {False}] if transaction.committed is None else [{transaction.committed}]
    require(not seen or seen in allowed, ATOMIC, f"{transaction} is read as {seen}")
    return True in seen
