"""What retention may delete and what it must, by the right time and by what the readers have really done.

It asks the brokers only what they still have, never what they believe of ages, readers or disks.
"""

from collections import defaultdict
from dataclasses import dataclass

from tests.simulator.months.calendar import DAY_MS
from tests.simulator.violation import require

WAITS = "no known reader misses a record within the limit, unless a disk was filling"
REPORTED = "a reader that retention has overtaken is told so, and the loss is reported"
ON_TIME = "an explicit retention waits for no unnamed reader"
NOT_REFUSED = "no producer is refused because of waiting"
KEPT = "nothing goes before its retention has passed, whatever a clock says for an hour"
ENDS = "waiting ends when the readers have finished, and at the limit"

RETENTION_MS, TOMBSTONES_MS, WAITING_MS, SEGMENT_MS = 7 * DAY_MS, DAY_MS, 30 * DAY_MS, 7 * DAY_MS
EXPLICIT_MS = 3 * DAY_MS

ORDERS, ARCHIVE, AUDIT, TABLE = "orders", "archive", "audit", "customers"
"""Default settings; the same in the bucket; an explicit retention; and compaction."""
PARTITIONS = ((ORDERS, 0), (ORDERS, 1), (ARCHIVE, 0), (AUDIT, 0), (TABLE, 0))


@dataclass
class Written:
    timestamp_ms: int
    arrival_ms: int
    is_misdated: bool = False
    """Whether a clock was ahead when it arrived. It may then stay as long as the next segment does."""
    may_yield: bool = False
    """Whether a disk was filling at a time when only waiting kept the record."""

    @property
    def since_ms(self):
        return max(self.timestamp_ms, self.arrival_ms)


class Judge:
    def __init__(self, calendar, note):
        self._calendar, self._note = calendar, note
        self.ledgers = defaultdict(dict)
        self.readers = []
        self._judged = defaultdict(set)

    def check_replica(self, log):
        """Judge what the replica has lost. Call this before anything that would make a loss look right."""
        named = log.topic, log.partition
        ledger = self.ledgers[named]
        # Later records replace some tombstones, so only the last one has certainly gone by its age.
        gone = [log.compacted.dropped_end - 1] if log.topic == TABLE else range(log.start_offset)
        for offset in sorted((ledger.keys() & gone) - self._judged[named]):
            self._judged[named].add(offset)
            self._check_deletion(named, offset, ledger[offset])

    def _check_deletion(self, named, offset, record):
        age_ms = self._calendar.now_ms() - (record.timestamp_ms if named[0] == AUDIT else record.since_ms)
        what = f"offset {offset} of {named} is gone after {age_ms / DAY_MS:.2f} days"
        require(age_ms >= _retention_ms(named), KEPT, what)
        waiting = [each.name for each in self.readers if each.needs(named, offset)]
        if named[0] == AUDIT:
            self._note("explicit retention overtook a reader" if waiting else "explicit retention deleted")
        elif not waiting:
            is_late = age_ms > _retention_ms(named) + 2 * SEGMENT_MS
            self._note(f"{named[0]} deleted after waiting" if is_late else f"{named[0]} deleted")
        elif age_ms >= _retention_ms(named) + WAITING_MS:
            self._note("limit reached")
        else:
            require(record.may_yield, WAITS, f"{what}, unread by {waiting}")
            self._note("given up for a disk")

    def disk_is_filling(self):
        for named, ledger in self.ledgers.items():
            for record in ledger.values():
                record.may_yield |= self._calendar.now_ms() - record.since_ms >= _retention_ms(named)

    def is_overdue(self, named, offsets):
        """Return whether only waiting can keep these offsets."""
        oldest_ms, ledger = self._calendar.now_ms() - RETENTION_MS, self.ledgers[named]
        records = map(ledger.get, offsets)
        return all(each and not each.is_misdated and each.since_ms < oldest_ms for each in records)

    def explicit_start(self):
        """Return the offset below which the explicit retention must have deleted everything.

        A record goes with its segment, whose timestamps reach at most `SEGMENT_MS` beyond its arrival.
        """
        oldest_ms, ledger = self._calendar.now_ms() - EXPLICIT_MS, self.ledgers[AUDIT, 0]
        is_expired = all(each.timestamp_ms < oldest_ms for each in ledger.values())
        due = (at for at, each in ledger.items() if is_expired or each.arrival_ms + SEGMENT_MS < oldest_ms)
        return max(due, default=-1) + 1


def _retention_ms(named):
    return {AUDIT: EXPLICIT_MS, TABLE: TOMBSTONES_MS}.get(named[0], RETENTION_MS)
