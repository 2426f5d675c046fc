"""The seven mishaps. Each runs the same steps on any system, and counts what a reader gets afterwards."""

import time
from contextlib import contextmanager
from dataclasses import dataclass

from tests.support.waiting import DEADLINE_S

COUNT = 100
HOUR_MS = 3_600_000
NETWORK_HOST = "192.0.2.1"
"""An address that exists only in the trial's own network namespace."""


@dataclass(frozen=True)
class Outcome:
    harmed: int
    """How many records were lost after their producer saw no error, or were given to a stranger."""
    text: str


def orders(label, count=COUNT):
    return [f"{label}-{number}".encode() for number in range(count)]


def lost(sent, received):
    missing = len(set(sent) - set(received))
    return Outcome(missing, f"lost {missing} of {len(sent)}")


def wait_for(what, condition):
    deadline_s = time.perf_counter() + DEADLINE_S
    while not condition():
        if time.perf_counter() > deadline_s:
            raise SystemExit(f"the trial proves nothing, as it waited in vain for {what}")
        time.sleep(0.3)


def await_retention(system):
    """Return once a whole retention check has begun and ended.

    Each record is deleted by another check. The first may have begun earlier, and the third shows that the
    second has ended.
    """
    topic = system.new_topic("probe", retention_days=7)
    for _ in range(3):
        system.write(topic, [b"probe"], days_ago=8)
        wait_for("a retention check", lambda: system.is_emptied(topic))


@contextmanager
def ten_days(system):
    """Check that retention and the expiry of groups have both acted on the days that the block lets pass."""
    unread, deleted = system.new_topic("unread"), system.new_topic("deleted")
    system.write(unread, orders("unread"))
    system.follow(deleted)
    assert deleted in system.groups()
    yield
    wait_for("the deletion of records without readers", lambda: system.is_emptied(unread))
    system.delete_topic(deleted)
    wait_for("the expiry of a group without offsets", lambda: deleted not in system.groups())


def let_pass(system, days):
    witness = system.new_topic("witness", retention_days=1)
    system.write(witness, [b"witness"])
    system.calendar.advance(days)
    wait_for("the server to see the new date", lambda: system.is_emptied(witness))
    await_retention(system)


def stopped_reader(system):
    """A group stops, orders arrive on the same day, and the group returns after ten days."""
    topic, sent = system.new_topic("stopped", is_precious=True), orders("order")
    system.follow(topic)
    system.write(topic, sent)
    with ten_days(system):
        let_pass(system, 10)
    return lost(sent, system.follow(topic))


def expired_offsets(system):
    """A group returns after ten days to orders that are only five days old, and all still there."""
    topic, sent = system.new_topic("expired"), orders("order")
    system.follow(topic)
    with ten_days(system):
        let_pass(system, 5)
        system.write(topic, sent)
        let_pass(system, 5)
    assert set(sent) <= set(system.read(topic)), "retention has deleted records of five days"
    return lost(sent, system.follow(topic))


def backfill(system):
    """Orders are loaded with their timestamps of 30 days ago, and read after the next retention check."""
    topic, sent = system.new_topic("backfill", is_precious=True), orders("order")
    system.write(topic, sent, days_ago=30)
    await_retention(system)
    return lost(sent, system.read(topic))


def refused_record(system):
    """A program sends orders to a compacted topic, one of them without a key, and closes its producer."""
    topic, sent = system.new_topic("refused", is_compacted=True), orders("order")
    records = [(None if number == COUNT // 2 else each, each) for number, each in enumerate(sent)]
    error = system.send_and_close(topic, records)
    missing = lost(sent, system.read(topic))
    if error is None:
        return Outcome(missing.harmed, f"{missing.text}, without an error")
    return Outcome(0, f"did not store {missing.harmed} of {COUNT}, and {error}")


def late_record(system):
    """Orders are counted by the hour. Ten of the first hour arrive after those of the third."""
    start_ms = (system.calendar.time_ms() // HOUR_MS - 4) * HOUR_MS
    punctual = [("north", start_ms + hour * HOUR_MS + number) for hour in range(3) for number in range(30)]
    late = [("north", start_ms + 30 + number) for number in range(10)]
    return uncounted(system, "hourly", punctual, late)


def null_group(system):
    """Orders are counted by region, and every fifth has none."""
    regions = [None, "north", "east", "south", "west"] * (COUNT // 5)
    return uncounted(system, "regional", [(each, system.calendar.time_ms()) for each in regions])


def uncounted(system, program, *deliveries):
    sent, counted = sum(map(len, deliveries)), sum(system.count(program, deliveries))
    return Outcome(abs(sent - counted), f"counted {counted} of {sent}")


def open_server(system):
    """The server gets a network address but no logins, and a client without credentials reads a topic."""
    topic = system.new_topic("private")
    system.write(topic, orders("order"))
    received, remark = system.read_as_stranger(topic)
    return Outcome(len(received), f"let a stranger read {len(received)} of {COUNT}{remark}")


MISHAPS = {  # Streams runs before the servers' clocks are moved, and the servers' addresses change last.
    "refused-record": refused_record,
    "late-record": late_record,
    "null-group": null_group,
    "backfill": backfill,
    "stopped-reader": stopped_reader,
    "expired-offsets": expired_offsets,
    "open-server": open_server,
}
