"""What the applications wrote in either cluster, and what the clusters must therefore contain.

The ledger uses only what the applications were told and what consumers read, and none of the link's state.
Every value is unique. Every transaction writes to both partitions of OUTPUT, which keeps all its records.
"""

import math
from collections import defaultdict
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from tests.simulator.violation import InvariantError, require

INPUT, OUTPUT, TABLE, SIDE = "input", "output", "table", "side"
"""SIDE is the topic that meets retention, an unclean election or recreation."""
GROUP = "processor"
NEVER = math.inf

COPIED = "1: a mirror has its source's records"
FENCED = "2: only the link's newest subscription appends, and nothing lands after a promotion"
SWITCHED = "3: a switchover keeps each acknowledged record once"
ONE_WRITABLE = "3: the two sides of a switchover are never writable together"
FAILED_OVER = "4: a failover keeps whole transactions, their offsets, and all that is older than the lag"
FAILED_BACK = "5: after a failback each acknowledged record is in its topic or in .diverged"
NEW_PRODUCERS = "6: a promoted topic keeps what its new producers write, and does not fence them"


@dataclass(eq=False)
class Transaction:
    """`inputs` are the records whose offsets the transaction commits."""

    inputs: list = field(default_factory=list)
    is_aborted: bool = False


@dataclass(eq=False)
class Write:
    """One record. `acked_s` is when its producer learned that the record was committed."""

    partition: tuple[str, int]
    key: bytes | None
    value: bytes | None
    transaction: Transaction | None = None
    offset: int | None = None
    acked_s: float = NEVER
    may_be_lost: bool = False
    """The source has lost records of the topic on purpose, in an unclean election or by deleting it."""
    is_uncovered: bool = False
    """A failover has warned that its restore point does not cover the partition."""
    is_deleted: bool = False
    """A check has found the record below its partition's log start."""

    def __repr__(self):
        return f"{self.value} (key {self.key}, {self.partition}@{self.offset}, acked {self.acked_s:.3f})"


@dataclass(eq=False)
class Term:
    """The time in which one cluster has the writers."""

    writes: list[Write] = field(default_factory=list)
    deleted_below: dict = field(default_factory=dict)
    """For each partition, the highest offset that the applications have passed to DeleteRecords."""
    survivors: list[Write] | None = None
    """If a failover has ended the term, the writes that the failover kept."""
    is_ending: bool = False


class Snapshot(NamedTuple):
    """A cluster's committed records and log starts by partition, and the offsets of GROUP."""

    records: dict
    starts: dict
    offsets: dict

    def values(self):
        return {each.value for records in self.records.values() for each in records} - {None}


class Ledger:
    """The terms of one seed, oldest first. `has_retention` says whether SIDE deletes old records."""

    def __init__(self, *, has_retention):
        self.terms = []
        self._has_retention = has_retention

    def begin_term(self):
        self.terms.append(Term())
        return self.terms[-1]

    def history(self):
        """Return the writes that the writable cluster may contain."""
        return [
            each
            for term in self.terms
            for each in (term.writes if term.survivors is None else term.survivors)
        ]

    def excuse_side(self):
        """Allow all that has been written to SIDE so far to be missing."""
        for write in self.history():
            write.may_be_lost |= write.partition[0] == SIDE

    def check(self, snapshot, invariant, *, horizon_s=NEVER):
        """Check a cluster that must have everything that was acknowledged before `horizon_s`."""
        history, found = self.history(), snapshot.values()
        self._check_known(snapshot, history, invariant)
        committed = {
            each.transaction for each in history if each.partition[0] == OUTPUT and each.value in found
        }
        needed = {
            each
            for each in history
            if (each.transaction in committed or each.acked_s < horizon_s)
            and not each.may_be_lost
            and not each.is_uncovered
        }
        for write in history:
            if write.value in found and write.transaction is not None:
                if write.transaction.is_aborted or not (write.transaction in committed or write.is_uncovered):
                    raise InvariantError(invariant, f"{write} is of a transaction that did not commit")
            elif write in needed and write.value not in found and not self._is_removed(write, snapshot):
                raise InvariantError(invariant, f"{write} is missing")
        _check_table(snapshot, history, needed, invariant)
        _check_offsets(snapshot, committed, needed, invariant)

    def check_point(self, outputs, starts, offsets):
        """Check a restore point, given the values committed below its end in each OUTPUT partition."""
        history = self.history()
        transactions = {each.value: each.transaction for each in history}
        one, other = ({transactions[each] for each in values} for values in outputs)
        require(
            one == other,
            FAILED_OVER,
            f"a restore point tears a transaction: {[each[-2:] for each in outputs]}",
        )
        acknowledged = [each for each in history if each.acked_s < NEVER]
        snapshot = Snapshot(dict.fromkeys(starts, ()), starts, offsets)
        _check_offsets(snapshot, one, acknowledged, f"{FAILED_OVER}: in a restore point")

    def _check_known(self, snapshot, history, invariant):
        """Check that each record was written where it is, and appears once."""
        writes = {each.value: each for each in history}
        lost = {each.value for term in self.terms for each in term.writes} - writes.keys()
        seen = set()
        for partition, records in snapshot.records.items():
            for record in (each for each in records if each.value is not None):
                write, where = writes.get(record.value), f"{record.value} at {partition}@{record.offset}"
                require(record.value not in lost, FENCED, f"{where} was not there after the failover")
                require(record.value not in seen, invariant, f"{where} appears twice")
                is_in_place = write is not None and (write.partition, write.key) == (partition, record.key)
                is_in_place = is_in_place and write.offset in (None, record.offset)
                require(is_in_place, COPIED, f"{where} was written as {write}")
                seen.add(record.value)

    def _is_removed(self, write, snapshot):
        """Return whether compaction or deletion explains that a record is missing.

        A deletion is remembered, because a crash can move a mirror's log start back over a hole.
        """
        topic = write.partition[0]
        may_be_deleted = topic == INPUT or (topic == SIDE and self._has_retention)
        write.is_deleted |= may_be_deleted and write.offset < snapshot.starts[write.partition]
        return topic == TABLE or write.is_deleted

    def end_term_by_failover(self, term, snapshot, horizon_s):
        """Keep only those of the term's writes that are in the promoted cluster, or may have left a trace."""
        found, survivors = snapshot.values(), []
        offsets = {each.value: each.offset for records in snapshot.records.values() for each in records}
        committed = {
            each.transaction for each in term.writes if each.partition[0] == OUTPUT and each.value in found
        }
        for write in term.writes:
            if write.value in found:
                survivors.append(replace(write, acked_s=0.0, offset=offsets[write.value]))
            elif write.acked_s < horizon_s or write.transaction in committed:
                survivors.append(write)
            elif write.value is None:
                survivors.append(replace(write, acked_s=NEVER))
        term.survivors = survivors

    def check_saved(self, term, saved):
        """Check the values of both clusters' .diverged topics, after the failback that ended `term`."""
        kept = {each.value for each in term.survivors}
        latest = {each.key: each for each in term.writes if each.partition[0] == TABLE and _is_sure(each)}
        for number, write in enumerate(term.writes):
            is_aborted = write.transaction is not None and write.transaction.is_aborted
            if is_aborted and write.value is not None and write.value in saved:
                raise InvariantError(FAILED_BACK, f"{write} was saved although it was aborted")
            if not _is_sure(write) or write.value is None or write.value in kept or write.value in saved:
                continue
            topic = write.partition[0]
            if topic == TABLE:
                later = [each for each in term.writes[number + 1 :] if each.key == write.key]
                is_removed = latest[write.key] is not write or any(map(_may_be_committed, later))
            elif topic == INPUT:
                is_removed = write.offset < term.deleted_below.get(write.partition, 0)
            else:
                is_removed = topic == SIDE and self._has_retention
            require(is_removed, FAILED_BACK, f"{write} is in neither")


def _is_sure(write):
    return write.acked_s < NEVER and not write.may_be_lost


def _may_be_committed(write):
    return write.transaction is None or not write.transaction.is_aborted


def latest_values(records):
    """Return the state of a compacted partition, as the value of each key that has not been deleted."""
    return {key: value for key, value in {each.key: each.value for each in records}.items() if value}


def _check_table(snapshot, history, needed, invariant):
    """Check that each key has the value of its last needed write, or of one that may have come after it."""
    allowed, unordered = defaultdict(lambda: {None}), defaultdict(set)
    for write in (each for each in history if each.partition[0] == TABLE):
        if write in needed:
            allowed[write.key] = {write.value}
        elif write.offset is None and write.transaction is None:  # Its producer gave up, so it may be late.
            unordered[write.key].add(write.value)
        else:
            allowed[write.key].add(write.value)
        if write.may_be_lost or write.is_uncovered:
            allowed[write.key].add(None)
    latest = latest_values(snapshot.records[TABLE, 0])
    for key, values in allowed.items():
        is_allowed = latest.get(key) in values | unordered[key]
        require(
            is_allowed, invariant, f"key {key} is {latest.get(key)}, not one of {sorted(map(str, values))}"
        )


def _check_offsets(snapshot, committed, needed, invariant):
    """Check that exactly the inputs below the group's offsets were processed, and that the rest are there."""
    processed = sorted((each.partition, each.offset) for done in committed for each in done.inputs)
    require(len(set(processed)) == len(processed), invariant, f"an input was processed twice: {processed}")
    for partition in (each for each in snapshot.records if each[0] == INPUT):
        offset, start = snapshot.offsets.get(partition, 0), snapshot.starts[partition]
        done = {each for number, each in processed if number == partition[1]}
        existing = {each.offset for each in snapshot.records[partition]}
        existing |= {each.offset for each in needed if each.partition == partition}
        wrong = sorted(each for each in existing | done if (each < offset) != (each in done))
        require(not wrong, invariant, f"the offset of {partition} is {offset}, which is wrong for {wrong}")
        require(start <= offset, invariant, f"{partition} starts at {start}, but the group needs {offset}")


def check_same(source, mirror):
    """Check that a mirror that has caught up agrees with its source."""
    for partition, theirs in source.records.items():
        ours = mirror.records[partition]
        if partition[0] == TABLE:
            wanted, found = latest_values(theirs).items(), latest_values(ours).items()
        else:
            start = source.starts[partition]
            wanted, found = (
                {(each.offset, each.value) for each in records if each.offset >= start}
                for records in (theirs, ours)
            )
        differences = f"lacks {sorted(wanted - found)} and has {sorted(found - wanted)}"
        require(wanted == found, COPIED, f"the mirror of {partition} {differences}")
    is_same = source.offsets == mirror.offsets
    require(is_same, COPIED, f"the group's offsets are {mirror.offsets}, not {source.offsets}")
