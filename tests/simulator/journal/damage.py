"""A log directory that loses something durable after a power cut: the loss must be reported or repaired."""

from streamkeep_broker.log.journal.format import BLOCK_BYTES, RING_START
from tests.simulator.violation import InvariantError
from tests.support.broker.host import ONE, Host, append, create, until_flushed

JOURNAL = ONE / "journal"
RECORDS = 6


async def journaled(simulation, **settings):
    """Return a host whose log has its first record synced, and each other one in an entry of its own."""
    host = Host(simulation)
    manager = await host.start(**settings)
    log = create(manager)
    for number in range(RECORDS):
        append(manager, log, b"%d" % number * 100)
        await until_flushed(log)
    assert (log.synced_end_offset, log.flushed_end_offset) == (1, RECORDS)
    return host, manager, log


def cut_power(host, log):
    """Cut the power so that the segment keeps only its first record."""
    path, size = log.segments[0].path, log.segments[0].size
    host.die(power_cut=True)
    host.disk.cut_short(path, lost_bytes=host.disk.file_size(path) - size // RECORDS)


def flip_entry(host, number):
    host.disk.flip_bit(JOURNAL, RING_START + number * BLOCK_BYTES + 20, 0)


def flip_headers(host, *copies):
    for each in copies:
        host.disk.flip_bit(JOURNAL, each * BLOCK_BYTES + 10, 0)


LOSSES = {
    "an entry decays": lambda host, log: flip_entry(host, 2),
    "both headers decay": lambda host, log: flip_headers(host, 0, 1),
    "the journal is removed": lambda host, log: host.disk.remove_file(JOURNAL),
    "the journal is cut short": lambda host, log: host.disk.cut_short(JOURNAL, lost_bytes=BLOCK_BYTES),
    "synced bytes are lost": lambda host, log: host.disk.cut_short(log.segments[0].path, lost_bytes=5),
    "the segment is removed": lambda host, log: host.disk.remove_file(log.segments[0].path),
}


async def lose(simulation, loss):
    """Return the host and its next manager. Raises InvariantError if records are lost in silence."""
    host, _, log = await journaled(simulation)
    cut_power(host, log)
    LOSSES[loss](host, log)
    manager = await host.start()
    (log,) = manager
    if log.log_end_offset < RECORDS and not log.defects:
        raise InvariantError("a loss is reported", f"{log!r} when {loss}")
    return host, manager
