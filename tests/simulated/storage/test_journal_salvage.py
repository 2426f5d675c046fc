"""A damaged journal restores the committed records that a log lacks, whatever the log has done since."""

from pathlib import Path

import pytest

from streamkeep_broker.log.directories.salvage import JournalSalvage
from streamkeep_broker.log.segment.files import LOG_SUFFIX, offset_path
from streamkeep_common.records.compacted import Stamp, compacted_frame
from streamkeep_common.records.markers import marker_batch
from tests.simulator.journal.damage import JOURNAL, RECORDS, journaled
from tests.simulator.simulation import run_simulation
from tests.support.broker.host import EPOCH_MS, Host, create, until_flushed
from tests.support.record_batches import encode_batch


def salvaged(host, log, frames):
    """Return the offsets that the host's journal restores to a copy of the log that has these frames."""
    directory = Path("/copy") / log.path.name
    host.disk.make_directories(directory)
    host.disk.write_file(offset_path(directory, 0, LOG_SUFFIX), frames)
    return [batch.base_offset for batch in JournalSalvage(host.disk, directory, JOURNAL).committed()]


@pytest.mark.parametrize(("leader_epoch", "restored"), [(1, [4, 5]), (2, list(range(1, RECORDS)))])
def test_records_that_compaction_removed_do_not_return(leader_epoch, restored):
    async def story(sim):
        host, _, log = await journaled(sim)
        assert salvaged(host, log, compacted_frame(0, 4, Stamp(leader_epoch, EPOCH_MS))) == restored

    run_simulation(1, story)


@pytest.mark.parametrize(
    ("in_journal", "in_log", "restored"),
    [
        ("commit", None, [0, 1]),
        ("commit", "abort", [0, 1]),
        ("commit", "commit", []),
        ("abort", None, []),
        (None, None, []),
    ],
)
def test_a_transaction_is_restored_if_only_the_journal_has_its_commit_marker(in_journal, in_log, restored):
    async def write(manager, number, outcome):
        log = create(manager, number)
        batches = [
            encode_batch(
                values=[b"x"],
                timestamps_ms=EPOCH_MS,
                producer_id=1,
                producer_epoch=0,
                base_sequence=sequence,
                transactional=True,
            )
            for sequence in range(2)
        ]
        if outcome:
            batches.append(marker_batch(1, 1, commit=outcome == "commit", now_ms=EPOCH_MS))
        for batch in batches:  # a log's first batch is synced, so the journal does not have it
            manager.append(log, batch, batch.records, leader_epoch=1, now_ms=EPOCH_MS)
            manager.request_flush(log)
            await until_flushed(log)
        return log

    async def story(sim):
        host = Host(sim)
        manager = await host.start()
        log, since = await write(manager, 0, in_journal), await write(manager, 1, in_log)
        assert salvaged(host, log, host.disk.read_file(since.segments[0].path)) == restored

    run_simulation(1, story)
