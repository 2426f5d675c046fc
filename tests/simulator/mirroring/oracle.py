"""The oracle for verdicts: what the clusters acknowledged, and whether a status or a report admits each loss.

It uses only what clients were told and what they can read, and none of the link's state. Values are unique.
"""

import re
from contextlib import suppress
from typing import NamedTuple

from streamkeep import errors
from streamkeep.mirror.codes import subject_of
from tests.simulator.violation import require

ORDERS, EVENTS, TABLE, JOBS = "orders", "events", "table", "jobs"
"""ORDERS keeps its records and is read by GROUP, EVENTS expires, TABLE is compacted, and QUEUE works JOBS."""
TOPICS = (ORDERS, EVENTS, TABLE, JOBS)
GROUP, QUEUE = "billing", "mailer"
ACLS_FOLLOW_S = 5.0

TRUE_VERDICT = "7: the real loss is no greater than the reported one"
ANNOUNCED = "8: no copy is destroyed unannounced"
PLANNED = "9: a plan has its command's warnings, a refusal changes nothing, and an outage is not healthy"
WHOLE_STATE = "10: offsets, finished jobs, pauses, dead letters and revocations move with the writers"
FRESH_OFFSETS = "11: no offset is given to two records"


class Write(NamedTuple):
    topic: str
    offset: int
    key: bytes | None
    value: bytes | None


class State(NamedTuple):
    """What the live cluster has acknowledged, or what a cluster is found to have."""

    writes: frozenset = frozenset()
    offset: int | None = None
    is_paused: bool = False
    discarded: int = 0
    """The number of dead letters that were discarded."""
    acls: frozenset = frozenset()
    finished: frozenset = frozenset()
    """The values of the finished jobs. Only workers can find these out, so `look` leaves them empty."""

    def of(self, topic):
        return {each for each in self.writes if each.topic == topic}

    def table(self):
        latest = {each.key: each.value for each in sorted(self.of(TABLE))}
        return {key: value for key, value in latest.items() if value is not None}


async def look(region):
    """Return what a cluster has."""
    writes = set()
    for topic in TOPICS:
        (records,) = await region.records(topic)
        writes |= {Write(topic, each.offset, each.key, each.value) for each in records}
    state = State(frozenset(writes), acls=frozenset(await region.admin.list_acls()))
    with suppress(errors.UnknownGroupError, KeyError):
        state = state._replace(offset=await region.offset(ORDERS, GROUP))
    with suppress(errors.UnknownGroupError):
        queue = await region.admin.describe_queue(QUEUE)
        state = state._replace(is_paused=queue.is_paused, discarded=queue.redrive_offset)
    return state


def warns(report, *words):
    return any(all(word in each for word in words) for each in report.warnings)


class Oracle:
    """Keeps the history of the live cluster. `now_s` returns the wall-clock time."""

    def __init__(self, now_s):
        self._now_s = now_s
        self._history = [(0.0, State())]
        self._used = {}
        self.moved_offset = None
        """The offset that GROUP has committed in the mirror, if it has moved there ahead of the writers."""

    @property
    def truth(self):
        return self._history[-1][1]

    def acknowledge(self, **changes):
        self._history.append((self._now_s(), self.truth._replace(**changes)))

    def wrote(self, write):
        other = self._used.setdefault(write[:2], write)
        require(other == write, FRESH_OFFSETS, f"{write} has the offset of {other}")
        self.acknowledge(writes=self.truth.writes | {write})

    def worked(self, values):
        again = self.truth.finished & set(values)
        require(not again, WHOLE_STATE, f"the finished jobs {sorted(again)} ran again")
        self.acknowledge(finished=self.truth.finished | set(values))

    def begin_term(self, state):
        """Make `state` the whole history, once the writers have moved."""
        self._history, self.moved_offset = [(0.0, state)], None

    def since(self, time_s):
        """Return the live cluster's state at a time, and all later ones."""
        first = max(index for index, (at_s, _) in enumerate(self._history) if at_s <= max(0, time_s))
        return [state for _, state in self._history[first:]]

    # --- verdicts ---

    def check_records(self, topic, found, time_s, still_kept):
        """Check that a copy has the topic's records up to a time. The live cluster has only `still_kept`."""
        states = self.since(time_s)
        if topic == TABLE:
            table, tables = found.table(), [each.table() for each in states]
            for key in {*table, *tables[0]}:
                is_recent = any(each.get(key) == table.get(key) for each in tables)
                require(
                    is_recent, TRUE_VERDICT, f"{key} is {table.get(key)}, not {tables[0].get(key)} or newer"
                )
        else:
            needed = states[0].of(topic) & still_kept if topic == EVENTS else states[0].of(topic)
            require(needed <= found.writes, TRUE_VERDICT, f"the copy lacks {sorted(needed - found.writes)}")

    def check_status(self, status, asked_s, mirror, live, *, accepts_writes):
        require(accepts_writes or status.state != "running", PLANNED, "neither cluster accepts writes")
        for each in (each for each in status.topics if each.topic in TOPICS):
            if each.lag_s is not None:
                self.check_records(each.topic, mirror, asked_s - each.lag_s - 0.01, live.writes)
            elif each.state != "promoted":
                require(status.lag_s is None, TRUE_VERDICT, f"{each.topic} has no lag, but the link has")
        if self.moved_offset is not None:
            is_kept = mirror.offset >= self.moved_offset
            require(
                is_kept, WHOLE_STATE, f"the link took the group from {self.moved_offset} to {mirror.offset}"
            )
        self.check_live(live)

    def check_live(self, live):
        granted = live.acls - self.truth.acls
        require(not granted, WHOLE_STATE, f"the revoked rules {sorted(granted)} are in force")

    def check_whole(self, found, live, invariant):
        """Check a verdict that says that nothing is missing."""
        for topic in TOPICS:
            self.check_records(topic, found, self._now_s(), live.writes)
        wanted = self.truth
        if self.moved_offset is not None and found.offset >= max(self.moved_offset, wanted.offset or 0):
            wanted = wanted._replace(offset=found.offset)
        for field in ("offset", "is_paused", "discarded", "acls"):
            ours, theirs = getattr(found, field), getattr(wanted, field)
            require(ours == theirs, invariant, f"{field} is {ours}, not {theirs}")

    def check_failover(self, report, found, old):
        """Check a promoted cluster, and return the state with which it begins."""
        time_s = 0 if report.point_time_ms is None else report.point_time_ms / 1_000 - 0.1
        for topic in TOPICS:
            if not warns(report, "does not cover", f"{topic}-0"):
                self.check_records(topic, found, time_s, old.writes)
        if report.point_time_ms is None:
            require(warns(report, "does not cover"), TRUE_VERDICT, "a failover without a point did not warn")
            return found
        states = self.since(time_s)
        for field in ("is_paused", "discarded", *(["offset"] if self.moved_offset is None else [])):
            allowed = {getattr(each, field) for each in states}
            require(
                getattr(found, field) in allowed, WHOLE_STATE, f"{field} is not one of {allowed}: {found}"
            )
        require((found.offset or 0) >= (self.moved_offset or 0), WHOLE_STATE, "a moved group went back")
        granted = found.acls.difference(*(each.acls for each in self.since(time_s - ACLS_FOLLOW_S)))
        require(
            not granted or warns(report, "ACLs"), TRUE_VERDICT, f"{sorted(granted)} were revoked long ago"
        )
        return found._replace(finished=states[0].finished)

    def check_saved(self, report, lost, saved, old):
        """Check that a failback has saved the `lost` writes of the cluster `old`, or says that it has not."""
        expired = {each.topic_partition.topic: each.expired_offsets for each in report.partitions}
        # Compaction may remove a replaced value between the look at `old` and the failback.
        lasting = (old.writes - old.of(TABLE)).union({it.key: it for it in sorted(old.of(TABLE))}.values())
        for topic in TOPICS:
            missing = sorted(
                each for each in lost if each.topic == topic and each.value not in {None, *saved}
            )
            is_admitted = len(missing) <= expired[topic] and warns(report, "cannot be saved", f"{topic}-0")
            is_compacted = not lasting.intersection(missing) and warns(report, "compaction", f"{topic}-0")
            require(not missing or is_admitted or is_compacted, TRUE_VERDICT, f"{missing} were not saved")


def check_plan(plan, report, compacted=()):
    """Check that a command has no warning that its plan lacked, whatever the numbers in it.

    Compaction has advanced in the partitions `compacted` since the plan. If that said that it may pass the
    cut there, it has announced what follows.
    """
    planned, given = _warnings_of(plan), _warnings_of(report)
    risked = {(it.topic, it.partition) for it in plan.details if it.code == "recopy-possible"}
    announced = {
        (code, *at) for code in ("recopy", "records-compacted") for at in risked.intersection(compacted)
    }
    lacked = {each for each in given - planned if each[:3] not in announced}
    require(not lacked, PLANNED, f"the plan lacked {lacked}")


def _warnings_of(report):
    return {
        (*subject_of(each), each.severity, re.sub(r"\d[\d,]*", "", each.text))
        for each in report.details
        if each.severity != "notice"
    }
